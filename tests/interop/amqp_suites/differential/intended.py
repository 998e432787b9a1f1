"""The probes in which Sybline differs from RabbitMQ 4.2 on purpose."""

REFUSED = r"channel\.close reply_code=406 "

# By probe: a pattern that each line must match which only Sybline's transcript has, and the reason.
INTENDED: dict[str, tuple[str, str]] = {
    "reject_publish_dlx": (REFUSED, "a rejected publish is not dead-lettered"),
    "names_with_a_slash": (f"{REFUSED}.* class_id=40 ", "in permissions, a slash separates the exchange from the key"),
    "body_of_five_mebibytes": (REFUSED, "the limit is 4 MiB; RabbitMQ's is 16 MiB"),
    "exclusive_consumer": (r"channel\.close reply_code=405 ", "an exclusive consumer also keeps basic.get away"),
    "body_over_the_byte_limit": (REFUSED, "a message that exceeds the byte limit alone is rejected, not dropped"),
    "requeue_into_a_full_queue": (r"declareok|basic\.get|MISSING", "a requeue drops nothing; later publishes do"),
}
