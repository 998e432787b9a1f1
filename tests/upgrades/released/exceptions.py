"""Where this program may differ from the last release, and why.

A behaviour may change if the old one was wrong, lost or doubled a job, or leaked data or permissions, or if users gain
and the release notes have the upgrade step. A test may also be left out because it examines a private name or a
text for people, has a race of its own, starts an older release, or depends on the Python or the libraries of its time.
"""

OLDER = "It starts a release before 0.11.0, whose programs need not work any longer."
TRANSPORT = "It uses Celery's transport sybline://, which is gone."
BELOW_FLOOR = "Its members serve at a state version below 11."
PRIVATE = "It uses a private name that is gone. Today's test has the same steps."
TENANT_KEYS = "It expects the option unique_per_tenant to matter. A unique key now always includes the tenant."
STOP_COMMAND = "A job's page now shows `sybline jobs cancel --terminate`. Today's test has the same steps."
REVOKED = "It expects a revocation to cover later tasks, or to be in a stream. It now cancels in the broker."
PREFETCH = "It waits until a dramatiq worker has two jobs for one thread. The second one would start despite a pause."

# A difference in the comparison, as `key of a note: the release's value -> today's`. * stands for any text.
NOTES: dict[str, str] = {
    "*.x-sybline-lineage: 0 -> *": "This header tells a cancelled task from a later one with its id.",
    "*.properties.sybline_marks: 0 -> *": "This tells the process of a task whether it must ask if that is cancelled.",
}

# The beginning of a warning that today's libraries give to the release's own test code.
WARNINGS = ("Passing a key that is not a jwt.Key",)

# The renames among the upgrade steps, as regular expressions. They are applied to the release's tests.
RENAMED: dict[str, str] = {
    r"\bsybline\.Closed\b": "sybline.ClosedError",
    r"\bsybline\.LoginRefused\b": "sybline.AccessError",
    r"\bsybline\.NotAllStored\b": "sybline.BatchPublishError",
    r"\bsybline\.NotStored\b": "sybline.PublishError",
    r"\bsybline\.Unavailable\b": "sybline.UnavailableError",
    r"\.may_retry\b": ".retryable",
    r"\bpatience_s=": "timeout=",
    r"\.give_back\(after_s=": ".nack(delay=",
    r"\.give_back\b": ".nack",
    r"\.group_exceptions\(": ".group_overrides(",
    r"(broker\.create_queue\(.*)\bsize=": r"\1max_messages=",
    r"(broker\.create_queue\(.*)\bretry_limit=": r"\1max_attempts=",
    r'(return \{"issuer": self\.url, "audience": AUDIENCE, "ca_file": .*)\}': r'\1, "scope_permissions": "true"}',
    r'serving_beats\((\*request\.param|"amqp")\)': "serving_beats()",  # Today's helper has no transport to choose.
}

# Whole files below tests/.
FILES: dict[str, str] = {
    "frameworks/jobs/test_celery.py": TRANSPORT,
    "unit/broker/celery/conftest.py": TRANSPORT,
    "unit/broker/celery/test_countdowns.py": TRANSPORT,
    "unit/broker/celery/test_queue_arguments.py": TRANSPORT,
    "unit/broker/celery/test_startup_files.py": TRANSPORT,
    "unit/broker/celery/test_stream_queues.py": TRANSPORT,
    "unit/broker/celery/test_temporary_queues.py": TRANSPORT,
    "unit/broker/celery/test_transport.py": TRANSPORT,
    "unit/broker/client/test_names.py": "It tests the aliases, which are gone.",
}

# The beginning of a test's id below tests/. * stands for any text.
TESTS: dict[str, str] = {
    "*::*[*sybline": TRANSPORT,
    "behaviour/features/test_changed_jobs.py::test_lost_response_is_not_taken": PRIVATE,
    "behaviour/features/test_job_defaults.py::test_error_text_is_rejected_before": BELOW_FLOOR,
    "behaviour/features/test_job_defaults.py::test_full_dead_letter_queue": "It expects failed jobs to be dropped.",
    "behaviour/features/test_job_defaults.py::test_worker_frees_only_the_key": BELOW_FLOOR,
    "behaviour/features/test_job_limits.py::test_dramatiq_does_not_consume_a_queue_whose_limits": BELOW_FLOOR,
    "behaviour/features/test_job_limits.py::test_older_cluster": BELOW_FLOOR,
    "behaviour/features/test_unique_jobs.py::test_cluster_that_is_not_upgraded": BELOW_FLOOR,
    "frameworks/jobs/test_beats.py::test_no_occurrence_is_doubled_or_missing_while": TRANSPORT,
    "frameworks/jobs/test_beats.py::test_scheduler*release_0_8": OLDER,
    "frameworks/jobs/test_celery_endings.py::test_revoked_countdown": REVOKED,
    "frameworks/jobs/test_celery_history.py::test_release_0_8": OLDER,
    "frameworks/jobs/test_celery_history.py::test_terminated_or_revoked": "Such a task is now recorded as cancelled.",
    "frameworks/jobs/test_celery_pools.py::test_spawned_worker_keeps_what_it_cannot_finish": (
        "It expects a retry to become a dead letter in its full queue. Today's test shows that the retry runs."
    ),
    "frameworks/jobs/test_django_shop.py::test_shop_drops_duplicate_reports": STOP_COMMAND,
    "frameworks/jobs/test_dramatiq_on_call.py::test_console_answers": STOP_COMMAND,
    "frameworks/jobs/test_workers.py::test_jobs_start_once_through_a_stop_a_rolling": TRANSPORT,
    "integration/amqp/test_amqp_drain.py::test_job_on_a_member_of_release_0_6": OLDER,
    "unit/broker/amqp/test_delayed_exchange.py::test_unroutable_message_does_not_take_the_delayed_ones": (
        "Over gRPC, a delayed exchange rejects a message without a route at once (R-14)."
    ),
    "unit/broker/amqp/test_nacking_queues.py::test_vhost_quota_rejections_are_counted": (
        "It calls a private function that has a further argument now. Today's test has the same steps."
    ),
    "unit/broker/celery/test_beat.py::*[('amqp', 8)": BELOW_FLOOR,
    "unit/broker/celery/test_beat.py::test_batch_sends_each_entry_once": PRIVATE,
    "unit/broker/celery/test_beat.py::test_running_schedulers_begin_to_claim": BELOW_FLOOR,
    "unit/broker/celery/test_events.py::test_message_for_keys_and_patterns": TRANSPORT,
    "unit/broker/celery/test_resends.py::test_connection_from_before_an_upgrade": BELOW_FLOOR,
    "unit/broker/celery/test_resends.py::test_resent_part_of_a_chord*[9]": BELOW_FLOOR,
    "unit/broker/celery/test_resends.py::test_retry_after_the_timeout_of_the_grpc_transport": TRANSPORT,
    "unit/broker/celery/test_sending.py::test_expired_task_frees_its_key*[9-": BELOW_FLOOR,
    "unit/broker/celery/test_sending.py::test_eager_mode_rejects*needs the option unique": TENANT_KEYS,
    "unit/broker/celery/test_sending.py::test_task_chooses_what_an_inherited_tenant_means[options0": TENANT_KEYS,
    "unit/broker/celery/test_sending.py::test_tenant_from_a_function_is_part_of_the_key[options1": TENANT_KEYS,
    "unit/broker/celery/test_setup.py::test_old_cluster": BELOW_FLOOR,
    "unit/broker/celery/test_setup.py::test_worker_at_state_version_8": BELOW_FLOOR,
    "unit/broker/celery/test_worker_start.py::test_manual_names_every_patch": "It reads the manual of its release.",
    "unit/broker/celery/test_worker_start.py::test_own_transport": TRANSPORT,
    "unit/broker/client/test_acks.py::test_consume_rpc_stays_open_with_an_old_member": BELOW_FLOOR,
    "unit/broker/client/test_acks.py::test_keepalives_continue_during_processing": PRIVATE,
    "unit/broker/client/test_blocking.py::test_ctrl_c_at_any_line": (
        "It can leave an exception in its thread, which fails a later test. Today's test has the same steps."
    ),
    "unit/broker/client/test_consumer_timeout.py::test_earlier_state_version": BELOW_FLOOR,
    "unit/broker/client/test_error_texts.py::*_state_version_7": BELOW_FLOOR,
    "unit/broker/client/test_publish_options.py::test_cluster_of_an_older_release": BELOW_FLOOR,
    "unit/broker/client/test_publishing.py::test_publisher_continues_after_its_deduplication_state_is_evicted": (
        "It expects a full table to evict an active producer, whose resend would be stored twice."
    ),
    "unit/broker/client/test_vhosts.py::test_calls_to_a_virtual_host_fail_with_an_upgrade_hint": BELOW_FLOOR,
    "unit/broker/client/test_vhosts.py::test_virtual_host_is_verified_once": (
        "It counts the calls of WhoAmI, which the check of the members' release replaces."
    ),
    "unit/broker/test_dramatiq.py::test_job_whose_retry_a_full_queue_rejects": (
        "It expects a retry to become a dead letter in its full queue, whose limit a retry may now exceed."
    ),
    "unit/broker/test_dramatiq.py::test_paused_worker_gives_up_its_waiting_jobs": PREFETCH,
    "unit/broker/test_dramatiq.py::test_second_worker_of_a_process": PREFETCH,
    "unit/broker/test_dramatiq.py::test_sender_keeps_no_connection_from_before_an_upgrade": BELOW_FLOOR,
}
