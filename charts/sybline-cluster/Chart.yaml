apiVersion: v2
name: sybline-cluster
description: Sybline is a replicated message broker for background jobs. This chart creates one cluster, for the operator of the chart sybline-operator.
type: application
version: 0.12.0
appVersion: 0.12.0
kubeVersion: ">=1.29.0-0"
