apiVersion: v2
name: sybline-operator
description: Sybline is a replicated message broker for background jobs. This chart installs its operator.
type: application
version: 0.12.0
appVersion: 0.12.0
kubeVersion: ">=1.29.0-0"
