"""Results and cancellations over REST."""

from tests.unit.broker.rest.rest_site import Site


async def test_results_are_stored_read_and_forgotten_and_jobs_are_cancelled(site: Site) -> None:
    await site.create_queue("q")
    new = {"queue": "q", "key": "done", "value": "Nw==", "counter": "chord", "add": 2}
    assert (await site.ask("POST", "/Queues/StoreResults", {"results": [new]})).data["counts"] == [2]
    assert (await site.ask("POST", "/Queues/CancelJobs", {"jobIds": ["link"], "terminate": True})).status == 200
    found = (await site.ask("POST", "/Queues/GetResults", {"keys": ["done", "link"], "waitMs": 1})).data["results"]
    assert [(each["status"], each.get("value", "")) for each in found] == [("succeeded", "Nw=="), ("cancelled", "")]
    assert (await site.ask("POST", "/Queues/ForgetResults", {"keys": ["done", "chord"]})).data["forgotten"] == 2
