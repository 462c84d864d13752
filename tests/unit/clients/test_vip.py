"""The rules with which a new VIP holder forwards the old one's connections. tests/lab/test_replace.py runs them."""

from thems_jobs.clients.haproxy.vip import Switchover, render_forwarding

MOVE = Switchover("192.0.2.10", "shop-balancer-1", "192.0.2.11", {}, keep_s=780)


def test_only_the_listed_clients_are_forwarded_and_only_for_a_time() -> None:
    rules = render_forwarding(MOVE, ["198.51.100.7:40000", "[::ffff:198.51.100.8]:40001"])
    assert "ip saddr . tcp sport { 198.51.100.7 . 40000, 198.51.100.8 . 40001 }" in rules
    assert "192.0.2.10 timeout 780s" in rules


def test_no_list_forwards_all_clients_and_an_empty_one_none() -> None:
    assert "dup to 192.0.2.11" in render_forwarding(MOVE, None)
    assert "saddr" not in render_forwarding(MOVE, None)
    assert "dup" not in render_forwarding(MOVE, [])
