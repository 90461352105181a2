apiVersion: v2
name: ringfleet
description: Stateful actors in persistent GPU kernels, across a cluster
type: application
version: 0.3.0
appVersion: "0.3.0"
kubeVersion: ">=1.32.0-0"
