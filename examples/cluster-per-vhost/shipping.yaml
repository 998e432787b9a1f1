# A cluster of its own for the virtual host of ../vhost.yaml, under the same operator. The objects keep their names in
# the broker; the resources need new ones while the old ones exist. See docs/operations/cluster-per-vhost.md.
apiVersion: sybline.io/v1alpha1
kind: SyblineCluster
metadata:
  name: shipping
spec:
  amqp: {enabled: true}
  management: {enabled: true}
---
apiVersion: sybline.io/v1alpha1
kind: SyblineVhost
metadata:
  name: shipping-own
spec:
  cluster: {name: shipping}
  name: shipping
  onDelete: DeleteIfEmpty
---
apiVersion: sybline.io/v1alpha1
kind: SyblineExchange
metadata:
  name: events-own
spec:
  cluster: {name: shipping}
  name: events
  vhost: shipping
  type: topic
---
apiVersion: sybline.io/v1alpha1
kind: SyblineQueue
metadata:
  name: parcels-own
spec:
  cluster: {name: shipping}
  name: parcels
  vhost: shipping
  onDelete: DeleteIfEmpty
---
apiVersion: sybline.io/v1alpha1
kind: SyblineBinding
metadata:
  name: parcels-own
spec:
  cluster: {name: shipping}
  vhost: shipping
  source: events
  routingKey: parcel.#
  destination: parcels
---
apiVersion: sybline.io/v1alpha1
kind: SyblinePolicy
metadata:
  name: one-day-own
spec:
  cluster: {name: shipping}
  name: one-day
  vhost: shipping
  pattern: ^parcels$
  applyTo: queues
  definition: {message-ttl: 86400000}
---
apiVersion: sybline.io/v1alpha1
kind: SyblineUser
metadata:
  name: shipping-own
spec:
  cluster: {name: shipping}
  vhost: shipping
  publish: ["events/*"]
  consume: [parcels]
