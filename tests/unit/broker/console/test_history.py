"""The console's history of queue samples and rates."""

from sybline.console.history import Histories, History
from sybline.v1 import queues_pb2 as pb


def test_new_queue_does_not_change_earlier_samples_of_the_totals_chart() -> None:
    history = History()
    orders = pb.Queue(name="orders", counts=pb.QueueCounts(ready=5))
    history.record_samples([orders], 0.0)
    history.record_samples([orders], 2.0)
    returns = pb.Queue(name="returns", counts=pb.QueueCounts(ready=1))
    history.record_samples([orders, returns], 4.0)
    assert history.summed_series([orders, returns])[0] == [5, 5, 6]


def test_missed_chart_samples_are_interpolated() -> None:
    history = History()
    history.record_samples([pb.Queue(name="orders", counts=pb.QueueCounts(ready=5))], 0.0)
    later = pb.Queue(name="orders", counts=pb.QueueCounts(ready=20), totals=pb.QueueTotals(published=30, acked=15))
    history.record_samples([later], 6.0)
    assert history.time_series("orders") == ([5, 10, 15, 20], [5.0, 5.0, 5.0], [2.5, 2.5, 2.5])


def test_there_is_no_rate_before_the_second_sample() -> None:
    history, orders = History(), pb.Queue(name="orders", totals=pb.QueueTotals(published=500))
    history.record_samples([orders], 0.0)
    assert (history.build_row(orders)["in"], history.summed_series([orders])) == (None, ([0], [], []))
    history.record_samples([orders], 3_600.0)
    assert history.build_row(orders)["in"] is None, "nor after a long pause"


def test_history_is_per_virtual_host_and_expires_when_unused() -> None:
    histories = Histories()
    first = histories.for_vhost("eu", 0.0)
    assert histories.for_vhost("us", 500.0) is not first
    assert histories.for_vhost("eu", 500.0) is first
    histories.for_vhost("us", 1_101.0)
    assert histories.for_vhost("eu", 1_101.0) is not first


def test_stream_has_no_outflow_rate_and_is_left_out_of_the_total_rates() -> None:
    history = History()
    for second in (0, 2):
        queues = [pb.Queue(name="orders"), pb.Queue(name="events", stream={}, totals={"published": 17 * second})]
        history.record_samples(queues, second)
    assert (history.build_row(queues[1])["in"], history.build_row(queues[1])["out"]) == (17, None)
    assert history.summed_series(queues)[1:] == ([0], [0])
