apiVersion: v2
name: requorum
description: etcd that takes its own snapshots, replaces members, and restores itself after a loss of quorum
type: application
version: 0.5.0
appVersion: 0.5.0
# The agent is a native sidecar.
kubeVersion: ">=1.29.0-0"
