package main

import (
	"crypto/tls"
	"crypto/x509"
	"os"
)

// certificates returns the settings for mutual TLS with the files ca, cert and key in the directory
// that CERTIFICATES names, and nil without that variable.
func certificates() *tls.Config {
	dir := os.Getenv("CERTIFICATES")
	if dir == "" {
		return nil
	}
	authorities := x509.NewCertPool()
	authorities.AppendCertsFromPEM(must(os.ReadFile(dir + "/ca")))
	own := must(tls.LoadX509KeyPair(dir+"/cert", dir+"/key"))
	return &tls.Config{RootCAs: authorities, Certificates: []tls.Certificate{own}}
}
