//go:build !linux
// +build !linux

package native

import "net"

// unacknowledgedBytes is known only on Linux. Elsewhere, a slow upload relies on silencePerByte.
func unacknowledgedBytes(net.Conn) (bytes int64, isKnown bool) { return 0, false }
