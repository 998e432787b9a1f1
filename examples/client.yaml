# A TLS client that publishes three messages to the cluster of minimal.yaml, then consumes and acks them. It trusts the
# CA in the ConfigMap orders-ca and logs in as the first administrator. Give your own applications their own users.
apiVersion: batch/v1
kind: Job
metadata:
  name: orders-client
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
          args: [publish, --server=orders:2221, --ca=/etc/orders/ca.crt, --create, orders, one, two, three]
          env: &access
            - name: SYB_PASSWORD
              valueFrom: {secretKeyRef: {name: orders-admin, key: password}}
          securityContext: &restricted
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts: &mounts
            - {name: ca, mountPath: /etc/orders, readOnly: true}
      containers:
        - name: consume
          image: sybline:0.12.0
          args: [consume, --server=orders:2221, --ca=/etc/orders/ca.crt, --count=3, orders]
          env: *access
          securityContext: *restricted
          volumeMounts: *mounts
      volumes:
        - name: ca
          configMap: {name: orders-ca}
