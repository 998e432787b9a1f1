"""The protobuf code of the wire contracts. `make proto` writes these modules; do not edit them."""

__all__ = [
    "accounts_pb2",
    "accounts_pb2_grpc",
    "admin_pb2",
    "admin_pb2_grpc",
    "backups_pb2",
    "backups_pb2_grpc",
    "exchanges_pb2",
    "exchanges_pb2_grpc",
    "messaging_pb2",
    "messaging_pb2_grpc",
    "mq_pb2",
    "mq_pb2_grpc",
    "queues_pb2",
    "queues_pb2_grpc",
    "results_pb2",
    "results_pb2_grpc",
    "streams_pb2",
    "streams_pb2_grpc",
    "vhosts_pb2",
    "vhosts_pb2_grpc",
]
