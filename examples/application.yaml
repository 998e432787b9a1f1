# An application of the cluster of minimal.yaml: its queue, its user, and a worker that gets the user's Secret.
apiVersion: sybline.io/v1alpha1
kind: SyblineQueue
metadata:
  name: invoices
spec:
  cluster: {name: orders}
  maxMessages: 500000
  maxAttempts: 5
  deadLetters: true
---
apiVersion: sybline.io/v1alpha1
kind: SyblineUser
metadata:
  name: billing
spec:
  cluster: {name: orders}
  publish: [invoices]
  consume: [invoices]
---
apiVersion: batch/v1
kind: Job
metadata:
  name: billing
spec:
  backoffLimit: 3
  template:
    metadata:
      labels: {sybline.io/client: orders}
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext: {runAsNonRoot: true, runAsUser: 10001, seccompProfile: {type: RuntimeDefault}}
      initContainers:
        - name: publish
          image: sybline:0.12.0
          args: [publish, invoices, first invoice]
          envFrom: &login
            - secretRef: {name: billing}
          securityContext: &restricted
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
      containers:
        - name: worker
          image: sybline:0.12.0
          command:
            - python
            - -c
            - |
              import sybline

              with sybline.connect().blocking() as broker, broker.consume("invoices") as consumer:
                  message = next(iter(consumer))
                  print(message.body.decode())
                  message.ack()
          envFrom: *login
          securityContext: *restricted
