apiVersion: v2
name: sybline-operator
description: Turns SyblineCluster resources into replicated message brokers
type: application
version: 0.10.0
appVersion: 0.10.0
kubeVersion: ">=1.29.0-0"
