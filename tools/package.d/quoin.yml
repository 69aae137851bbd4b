# The configuration of the service quoin. The keys are the names of the server's flags, which have
# etcd's names and meaning: quoin(1) lists them. Restart the service after a change.

name: default
data-dir: /var/lib/quoin

# Without TLS and client certificates, listen only where every machine may read and write all
# keys.
listen-client-urls: http://127.0.0.1:2379

# How much history to keep. Without a limit the store grows with every write.
#auto-compaction-retention: 1h

# One line of text for each event. The server's default is JSON, as in etcd.
log-format: console
