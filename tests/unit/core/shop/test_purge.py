"""Which objects belong to an image that is purged, and what counts as purged."""

from thems_jobs.core.outcome import ExitCode
from thems_jobs.core.shop.purge import PurgeResult, PurgeTarget, build_purge_results
from thems_jobs.output.purge import choose_exit_code

PICTURES = "/wp-content/uploads/"


def test_the_sizes_of_an_image_are_purged_with_it_and_no_other_image() -> None:
    hat = PurgeTarget("", "uploads", "2026/12/hat.jpg")
    ours = [
        "hat.jpg", "hat-300x200.jpg", "hat-scaled.jpg", "hat-rotated.jpg", "hat-e1700000000000.jpg", "hat.jpg.webp",
        "hat-e1700000000000-300x200.jpg", "hat-300x200.jpg.avif",
    ]  # fmt: skip
    others = ["hat-1.jpg", "hat.png", "hatter.jpg", "hat-red-300x200.jpg", "hat-300x.jpg", "hat/coat.jpg", "that.jpg"]
    assert all(hat.includes(f"2026/12/{name}") for name in ours)
    assert not [name for name in others if hat.includes(f"2026/12/{name}")]
    assert not hat.includes("2026/11/hat.jpg")
    offer = PurgeTarget("", "uploads", "offer (1).pdf")
    assert all(map(offer.includes, ("offer (1).pdf", "offer (1)-pdf.jpg", "offer (1)-pdf-212x300.jpg")))
    assert not offer.includes("offer (1).jpg")


def test_naming_a_size_purges_only_that_size_and_reports_the_original() -> None:
    size = PurgeTarget("", "uploads", "2026/12/room-20x30.jpg")
    assert size.original == "2026/12/room.jpg"
    assert not size.includes("2026/12/room.jpg")
    assert size.includes("2026/12/room-20x30-300x200.jpg")
    assert PurgeTarget("", "uploads", "2026/12/hat.jpg").original == ""
    for name in ("hat.jpg.webp", "hat-300x200.jpg.webp", "hat-scaled.jpg.webp"):
        assert PurgeTarget("", "uploads", name).original == "hat.jpg"
        assert PurgeTarget("", "uploads", "hat.jpg").includes(name)
    assert PurgeTarget("", "uploads", "hat.webp").original == ""


def test_a_url_is_purged_when_no_client_can_fetch_it() -> None:
    def code(status: int, picture: bool = True) -> ExitCode:
        return choose_exit_code(build_purge_results("shop-lb-1", {"/hat": [404, status]}, ["/hat"] if picture else []))

    assert [code(404), code(403), code(410), code(301)] == [ExitCode.OK] * 4
    assert [code(200), code(503), code(0), code(429), code(500, picture=False)] == [ExitCode.HALTED] * 5
    assert code(200, picture=False) == ExitCode.DEGRADED, "WordPress still generates that page"
    assert choose_exit_code([PurgeResult("shop-lb-2", "", None, "does not respond")]) == ExitCode.HALTED
