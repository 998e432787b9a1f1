"""What the shop's tasks do on a real broker."""

from django.conf import settings
from shop.tasks import send_invoice, update_report


def test_a_burst_of_orders_updates_each_report_once(broker):
    for merchant in ("acme", "acme", "globex"):
        update_report.delay(merchant)

    assert [job.args for job in broker.jobs(update_report.name)] == [("acme",), ("globex",)]


def test_an_invoice_is_sent_again_if_the_mail_server_is_busy(broker, worker, monkeypatch):
    monkeypatch.setattr("shop.tasks.random.random", lambda: 0)
    monkeypatch.setattr(send_invoice, "default_retry_delay", 3600)
    send_invoice.delay(7)

    [job] = broker.wait_for_jobs(state="retrying")
    assert job.error == "ConnectionError: the mail server is busy"
    assert broker.run_now() == 1
    broker.wait_for_jobs(count=0)


def test_the_result_of_a_task_needs_no_other_server(broker, worker, monkeypatch):
    monkeypatch.setattr("shop.tasks.random.random", lambda: 1)

    result = send_invoice.delay(7)

    assert result.get(timeout=60) is None
    assert result.successful()


def test_an_invoice_that_cannot_be_sent_is_kept(broker, worker, monkeypatch, tmp_path):
    monkeypatch.setattr(settings, "INCIDENT", tmp_path)
    send_invoice.delay(7)

    [job] = broker.wait_for_jobs(state="failed")
    assert (job.queue, job.args) == ("shop-dlq", (7,))
    assert job.error.startswith("PermissionError")
