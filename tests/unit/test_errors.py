"""An error message consists of complete sentences, however its parts are punctuated."""

import pytest

from thems_jobs.errors import StepFailed


@pytest.mark.parametrize("detail", ["it took too long and was ended", "it took too long and was ended."])
def test_what_was_found_and_what_to_do_are_two_sentences(detail: str) -> None:
    assert str(StepFailed("shop-web-1", detail, "Look at its log.")) == (
        "shop-web-1: it took too long and was ended. Look at its log."
    )
