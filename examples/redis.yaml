# A cluster that stores its sessions in Redis; docs/operations/redis.md has the use cases and the ACL.
# No member starts until this Secret exists:
#   kubectl create secret generic redis-login --from-literal=password=…
apiVersion: sybline.io/v1alpha1
kind: SyblineCluster
metadata:
  name: orders
spec:
  sessions:
    store: Redis
    realm: shop                # clusters with the same realm accept each other's logins
    redis:
      addresses: [redis]       # with TLS: rediss://redis
      username: sybline
      passwordSecretRef: {name: redis-login}
      # caSecretRef: {name: redis-ca}              # ca.crt, if Redis's certificate comes from a CA of your own
      # certificateSecretName: redis-client        # tls.crt and tls.key, if Redis asks for a certificate
