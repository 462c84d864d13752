"""Hypothesis settings: everyone gets the same examples, and only the nightly run searches for new ones.

`--hypothesis-profile=unshrunk` shows the first failure without shrinking.
"""

from hypothesis import HealthCheck, Phase, settings
from hypothesis.internal.conjecture import providers

from tests.support.sampling import WHOLE, count_examples

settings.register_profile(
    "thems",
    derandomize=not WHOLE,
    database=None,  # saved examples would make a run depend on earlier runs
    print_blob=True,  # a failure prints how to reproduce it
    max_examples=count_examples(40),
    deadline=None,  # the time that an example takes depends on the computer's load
    suppress_health_check=[HealthCheck.too_slow],
)
settings.load_profile("thems")
settings.register_profile("unshrunk", settings.get_profile("thems"), phases=[Phase.explicit, Phase.generate])

# Hypothesis also draws literals from every imported module of the project, even when derandomized. The examples would
# then change with unrelated edits, and with the test files that are collected. There is no setting for this.
if not WHOLE:
    providers._get_local_constants = lambda: providers._local_constants
