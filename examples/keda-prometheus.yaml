# Scales the Deployment `worker` by the backlog of the queue `orders`, through Prometheus. The cluster `orders` in the
# namespace `shop` needs spec.monitoring.podMonitor. See docs/autoscaling.md.
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: worker
spec:
  scaleTargetRef: {name: worker}
  minReplicaCount: 1   # With 0, periodic tasks need the scheduler of keda.yaml.
  maxReplicaCount: 20
  triggers:
    - type: prometheus
      metadata:
        serverAddress: http://prometheus-operated.monitoring.svc:9090
        # Only the leader counts, because a member that is cut off reports an old backlog.
        # The default virtual host has no label, which vhost="" selects.
        query: >-
          max(sybline_queue_backlog{namespace="shop", sybline_io_cluster="orders", vhost="", queue="orders"}
          and on (namespace, pod) sybline_raft_is_leader == 1)
        threshold: "10"              # messages per replica
        ignoreNullValues: "false"    # without a leader the result is empty, which must be an error and not 0
