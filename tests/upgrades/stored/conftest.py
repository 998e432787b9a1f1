"""The fixtures of the tests with real processes."""

from tests.support.cluster_fixtures import *  # noqa: F403
