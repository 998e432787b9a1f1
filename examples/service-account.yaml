# A pod that talks AMQP over TLS without a password. The cluster of minimal.yaml needs two more fields:
#   amqp: {enabled: true}
#   serviceAccounts: {enabled: true}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: sensor
---
apiVersion: sybline.io/v1alpha1
kind: SyblineQueue
metadata:
  name: readings
spec:
  cluster: {name: orders}
---
apiVersion: sybline.io/v1alpha1
kind: SyblineUser
metadata:
  name: sensor
spec:
  cluster: {name: orders}
  serviceAccountName: sensor
  publish: [readings]
---
apiVersion: v1
kind: Pod
metadata:
  name: sensor
  labels: {sybline.io/client: orders}
spec:
  serviceAccountName: sensor
  automountServiceAccountToken: false
  enableServiceLinks: false
  terminationGracePeriodSeconds: 1
  securityContext: {runAsNonRoot: true, runAsUser: 10001, seccompProfile: {type: RuntimeDefault}}
  volumes:
    - name: login
      projected:
        sources:
          - serviceAccountToken: {audience: sybline, expirationSeconds: 600, path: token}
          # The operator writes this Secret. It has only the cluster's address and its public CA.
          - secret: {name: sensor, items: [{key: SYB_CA, path: ca.crt}]}
  containers:
    - name: sensor
      image: sybline:0.12.0  # It has the AMQP client py-amqp.
      command:
        - python
        - -uc
        - |
          import os, ssl, time
          from pathlib import Path
          from urllib.parse import urlsplit

          import amqp

          url = urlsplit(os.environ["SYB_AMQP_URL"])
          tls = {"ca_certs": "/var/run/sybline/ca.crt", "cert_reqs": ssl.CERT_REQUIRED, "server_hostname": url.hostname}
          while True:
              # Kubernetes replaces the token before it expires, so read it for each connection.
              token = Path(os.environ["SYB_TOKEN_FILE"]).read_text()
              connection = amqp.Connection(f"{url.hostname}:{url.port}", "", token, ssl=tls, confirm_publish=True)
              try:
                  connection.connect()
                  channel = connection.channel()
                  while True:
                      # Without `mandatory`, AMQP confirms and drops a message whose queue does not exist.
                      message = amqp.Message("21 degrees")
                      channel.basic_publish(message, routing_key="readings", mandatory=True, confirm_timeout=10)
                      print("published")
                      time.sleep(1)
              except (OSError, amqp.AMQPError, amqp.exceptions.MessageNacked) as error:
                  print("reconnecting:", error)
                  connection.collect()
                  time.sleep(1)
      env:
        - {name: SYB_TOKEN_FILE, value: /var/run/sybline/token}
      envFrom:
        - secretRef: {name: sensor}
      volumeMounts:
        - {name: login, mountPath: /var/run/sybline, readOnly: true}
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}
