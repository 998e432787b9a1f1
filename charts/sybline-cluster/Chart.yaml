apiVersion: v2
name: sybline-cluster
description: One SyblineCluster, for the operator of the chart sybline-operator
type: application
version: 0.10.0
appVersion: 0.10.0
kubeVersion: ">=1.29.0-0"
