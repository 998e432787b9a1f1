# Moves the backlog of the virtual host `shipping` from the cluster `orders` to the cluster `shipping`. The Job completes
# when no message is left. See docs/operations/cluster-per-vhost.md.
apiVersion: batch/v1
kind: Job
metadata:
  name: move-shipping
spec:
  backoffLimit: 3
  template:
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext: {runAsNonRoot: true, runAsUser: 10001, seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: move
          image: sybline:0.12.0
          args:
            - move
            - https://sybline@orders:15671
            - https://sybline@shipping:15671
            - --vhost=shipping
            - --source-ca=/etc/orders/ca.crt
            - --target-ca=/etc/shipping/ca.crt
          env:
            - name: SOURCE_PASSWORD
              valueFrom: {secretKeyRef: {name: orders-admin, key: password}}
            - name: TARGET_PASSWORD
              valueFrom: {secretKeyRef: {name: shipping-admin, key: password}}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: orders, mountPath: /etc/orders, readOnly: true}
            - {name: shipping, mountPath: /etc/shipping, readOnly: true}
      volumes:
        - {name: orders, configMap: {name: orders-ca}}
        - {name: shipping, configMap: {name: shipping-ca}}
