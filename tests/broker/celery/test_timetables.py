"""The due times of crontabs agree with cronsim, an independent implementation of Debian's cron."""

from datetime import datetime
from itertools import pairwise, takewhile
from zoneinfo import ZoneInfo

import pytest
from celery import Celery
from celery.schedules import crontab
from cronsim import CronSim

from sybline.celery.beat.timetables import Between, Interval, timetable_of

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
            assert times.latest(following - 1, following - one + 3_600_000) == one, where


def test_latest_time_is_found_only_within_its_window():
    assert [Interval(7).latest(1_000_004, each) for each in (5, 6, 10**6)] == [None, 999_999, 999_999]


@pytest.mark.parametrize(("end_ms", "last_ms"), [(11, 10), (21, 20), (500, 490)])
def test_latest_time_of_a_schedule_that_has_ended_is_its_last(end_ms, last_ms):
    assert Between(Interval(10), 10, end_ms).latest(1_000, 1_000) == last_ms
