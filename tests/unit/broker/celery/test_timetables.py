"""The due times of crontabs agree with cronsim, an independent implementation of Debian's cron."""

from datetime import datetime
from itertools import pairwise, takewhile
from zoneinfo import ZoneInfo

import pytest
from celery import Celery
from celery.schedules import crontab
from cronsim import CronSim

from sybline.celery.beat.timetables import Interval, Starting, timetable_of

# Santiago changes at midnight, and Lord Howe by half an hour.
ZONES = ("Europe/Berlin", "America/New_York", "America/Santiago", "Australia/Lord_Howe", "Asia/Kathmandu")
CRONTABS = ("30 2 * * *", "0 0 * * *", "15,45 1-3,23 * * 0,6", "*/20 * * * 0", "0 9 31 * *", "10 */2 * * *")


@pytest.mark.slow
@pytest.mark.parametrize("zone", ZONES)
def test_year_agrees_with_an_independent_library(zone):
    app = Celery(set_as_current=False, timezone=zone)
    # With the last one, cronsim leaves out 02:10 on 4 April, which Lord Howe has.
    for text in CRONTABS[:-1] if zone == "Australia/Lord_Howe" else CRONTABS:
        minute, hour, day, month, weekday = text.split()
        times = timetable_of(crontab(minute, hour, weekday, day, month, app=app))
        year = takewhile(lambda each: each.year == 2027, CronSim(text, datetime(2027, 1, 1, tzinfo=ZoneInfo(zone))))
        expected = sorted({int(each.timestamp()) * 1000 for each in year})
        assert len(expected) >= 7
        for one, following in pairwise(expected):
            where = text, datetime.fromtimestamp(one / 1000, ZoneInfo(zone))
            assert times.after(one) == times.after(following - 1) == following, where
        for one, following in list(pairwise(expected))[::50]:
            assert times.latest(expected[0], following - 1) == one, text


@pytest.mark.parametrize(
    ("zone", "fields", "start", "due"),
    [
        ("Africa/Cairo", ("*/20", 0, "*", 30), "2027-04-28T00:00+02:00", "2027-05-30T00:00+03:00"),
        ("Australia/Lord_Howe", (0, "*/6"), "2027-04-04T00:20+11:00", "2027-04-04T06:00+10:30"),
        ("Pacific/Chatham", ("*/15", 3), "2027-04-04T02:45+12:45", "2027-04-04T03:00+12:45"),
        ("UTC", (0, 0, "fri", 13), "2027-01-01T00:00Z", "2027-08-13T00:00Z"),
    ],
    ids=["skipped midnight", "change by half an hour", "change off the full hour", "both kinds of day"],
)
def test_due_time_that_cronsim_computes_differently(zone, fields, start, due):
    times = timetable_of(crontab(*fields, app=Celery(set_as_current=False, timezone=zone)))
    start_ms, due_ms = (int(datetime.fromisoformat(each).timestamp()) * 1000 for each in (start, due))
    assert times.after(start_ms) == due_ms


def test_latest_time_may_be_the_first_or_the_present_one():
    assert [Interval(7).latest(7, each) for each in (7, 13, 14, 1_000_004)] == [7, 7, 14, 999_999]


@pytest.mark.parametrize(("end_ms", "last_ms"), [(11, 10), (21, 20), (500, 490)])
def test_latest_time_of_a_schedule_that_has_ended_is_its_last(end_ms, last_ms):
    assert Starting(10, Interval(10), end_ms).latest(10, 1_000) == last_ms
