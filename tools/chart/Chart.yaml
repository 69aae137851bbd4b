apiVersion: v2
name: quoin
description: A cluster of quoin, a replacement for etcd, whose members manage themselves
type: application
# Both are the version in Cargo.toml; tests/chart/run checks that.
version: 0.11.0
appVersion: 0.11.0
kubeVersion: ">=1.25.0-0"
keywords: [etcd, key-value, raft]
