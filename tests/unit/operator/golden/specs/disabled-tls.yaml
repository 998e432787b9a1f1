replicas: 1
tls:
  mode: Disabled
networkPolicy:
  enabled: false
monitoring:
  podMonitor: true
