"""Hypothesis strategies for platforms and facts, with VMs in every state that runs, operators or Proxmox can leave."""

from dataclasses import replace

from hypothesis import strategies as st
from hypothesis.strategies import DrawFn

from tests.support.sample_platforms import AT, make_platform, with_logs
from thems_jobs.core.facts import (
    LOGS_SHIPPED,
    LOGS_STUCK,
    BackendList,
    BackendServer,
    Facts,
    Machine,
    Node,
    Phase,
    RunMemory,
    Stamp,
    Storage,
    TemplateImage,
    Unknown,
    UnmanagedVm,
)
from thems_jobs.core.machines.identity import format_machine_name, get_address
from thems_jobs.core.record import Claim, Intent, Record
from thems_jobs.core.roles.balancer import BalancerFacts
from thems_jobs.core.roles.monitor import LogServerFacts
from thems_jobs.core.schema.platform import Platform, get_vmid_range

ROLE = "as it should be"


@st.composite
def platforms(draw: DrawFn) -> Platform:
    """Draw a platform of one to four nodes with a web tier and a load balancer tier."""
    minimum = draw(st.integers(1, 3))
    baseline = minimum + draw(st.integers(0, 2))
    bare = make_platform(
        nodes=tuple(f"pve{n + 1}" for n in range(draw(st.integers(1, 4)))),
        minimum=minimum,
        baseline=baseline,
        maximum=baseline + draw(st.integers(0, 4)),
        balancers=draw(st.integers(1, 3)),
        placement=draw(st.sampled_from(["spread", "spread", "spread", "strict-spread"])),
        clones_per_storage=draw(st.integers(1, 4)),
    )
    return with_logs(bare) if draw(st.integers(0, 2)) == 0 else bare


@st.composite
def machines(draw: DrawFn, platform: Platform, tier: str, number: int) -> Machine:
    """Draw one VM in any lifecycle state."""
    name = format_machine_name(platform, tier, number)
    vmid = get_vmid_range(platform.tiers[tier]).start + number - 1
    node = draw(st.sampled_from(platform.proxmox.nodes))
    state = draw(st.sampled_from(["reserved", "lost", "cloning", "locked", "fresh", *["made"] * 8]))
    plain = Machine(name, tier, vmid, get_address(platform, name), run=RunMemory(clone_attempt=draw(st.integers(1, 3))))
    if state == "reserved":
        return plain.updated(clone_after=AT + draw(st.sampled_from([-5, 5])))
    if state == "lost":
        return replace(plain, clone="unable to create VM: config file already exists")
    if state == "cloning":
        return replace(plain, clone="cloning", node=node)
    stamp = Stamp(platform.name, name, vmid, tier, Phase.BUILDING)
    if state == "locked":
        return replace(plain, exists=True, node=node, locked="clone", stamp=draw(st.sampled_from([None, stamp])))
    if state == "fresh":
        return replace(plain, exists=True, node=node, stamp=stamp)
    stamp = replace(stamp, phase=draw(st.sampled_from([*Phase, Phase.SERVING])))
    running = draw(st.integers(0, 4)) > 0
    power = draw(st.sampled_from(["", "", "", "", "", "start failed", "stopping"] if running else ["", "starting"]))
    machine = plain.updated(
        exists=True,
        node=node,
        stamp=stamp,
        configured=True,
        running=running,
        power=power,
        power_attempt=draw(st.integers(1, 3)),
        rebuilding=draw(st.booleans()),
        locked=draw(st.sampled_from(["", "", "", "backup", "destroyed" if not running and not power else ""])),
        was_locked=draw(st.booleans()),
        host_key=draw(st.sampled_from(["", "known", "known", "known"])),
        ssh_open=running and draw(st.integers(0, 4)) > 0,
        converged=draw(st.sampled_from(["", "as it was", ROLE, ROLE, ROLE, ROLE])),
        health=draw(st.sampled_from(["", "ok", "ok", "the balancers report it down"])),
        renewed=draw(st.booleans()),
        lines=draw(st.sampled_from(["", "", LOGS_SHIPPED, LOGS_STUCK])),
    )
    fit = machine.run.renewed and machine.reachable and machine.health == "ok"
    return machine.updated(warm=fit and draw(st.booleans()))


@st.composite
def fleets(draw: DrawFn, platform: Platform) -> dict[str, Machine]:
    found = {}
    for tier, declared in platform.tiers.items():
        for number in range(1, declared.maximum + 2):
            if draw(st.booleans()):
                machine = draw(machines(platform, tier, number))
                found[machine.name] = machine
    return found


@st.composite
def views(draw: DrawFn, platform: Platform, fleet: dict[str, Machine], sound: bool) -> dict[str, BackendList | Unknown]:
    """Draw the backend lists of the serving load balancers. They may differ and may name VMs that no longer exist.

    Only with `sound` do they agree on backend health.
    """
    found: dict[str, BackendList | Unknown] = {}
    web = [m for m in fleet.values() if m.tier == "web" and m.exists and m.locked != "clone"]
    gone = [format_machine_name(platform, "web", 30 + n) for n in range(draw(st.integers(0, 1)))]
    up = {name: draw(st.booleans()) for name in [m.name for m in web] + gone}
    for balancer in fleet.values():
        if balancer.tier != "lb" or balancer.phase is not Phase.SERVING:
            continue
        if not balancer.reachable or draw(st.integers(0, 15)) == 0:
            found[balancer.name] = Unknown("no route to host")
            continue
        servers = {}
        for name in [m.name for m in web if draw(st.integers(0, 3))] + gone:
            weight = draw(st.sampled_from([0, 10, 100, 100, 100]))
            address = draw(st.sampled_from([get_address(platform, name)] * 7 + ["10.9.9.9"]))
            well = up[name] if sound else draw(st.booleans())
            servers[name] = BackendServer(address, weight, well, draw(st.integers(0, 2)))
        found[balancer.name] = BackendList(servers, "generation")
    return found


@st.composite
def claims(draw: DrawFn, platform: Platform) -> tuple[Claim, ...]:
    """Draw claims, active or expired, overlapping or not."""
    highest = platform.tiers["web"].maximum
    return tuple(
        Claim(f"show-{n}", {"web": draw(st.integers(1, highest))}, AT + draw(st.sampled_from([-60, 60])), "anna")
        for n in range(draw(st.integers(0, 2)))
    )


@st.composite
def worlds(draw: DrawFn, sound: bool = False) -> tuple[Platform, Facts]:
    """Draw a platform and its facts. With `sound`, there is free capacity and no unmanaged VM to close a gate."""
    platform = draw(platforms())
    fleet = draw(fleets(platform))
    balancers = draw(views(platform, fleet, sound))
    intents = {m.name: Intent(m.vmid, m.run.clone_attempt, AT) for m in fleet.values() if not m.stamp}
    intents |= {m.name: Intent(m.vmid, 1, AT) for m in fleet.values() if m.stamp and draw(st.integers(0, 5)) == 0}
    room = 1 << 20 if sound else draw(st.sampled_from([1024, 1 << 14, 1 << 20]))
    online = [True if sound else draw(st.integers(0, 7)) > 0 for _ in platform.proxmox.nodes]
    candidates = sorted(m.name for m in fleet.values() if m.tier == "lb" and m.reachable and not m.locked)
    answer = [name for name in candidates if isinstance(balancers.get(name), BackendList)]
    serve_or_not = draw(st.sampled_from([answer, answer, candidates])) or candidates
    holders = tuple(draw(st.permutations(serve_or_not))[:1]) if sound else tuple(candidates[:2])
    hear = {
        m.name: draw(st.sampled_from(["ok", "ok", "it does not answer"])) for m in fleet.values() if m.tier == "monitor"
    }
    strangers = (
        () if sound else draw(st.sampled_from([(), (), (UnmanagedVm(1150, "shop-web-3", "other", "not ours"),)]))
    )
    nodes = dict(zip(platform.proxmox.nodes, online, strict=True))
    shared = draw(st.integers(0, 2)) > 0
    homes = ["pve1"] if shared else list(nodes)
    facts = Facts(
        at=AT,
        record=Record(claims=draw(claims(platform)), intents=intents),
        machines=fleet,
        unmanaged_vms=() if any(s.name in fleet for s in strangers) else strangers,
        nodes={name: Node(name, up, 64, 0, room, 0) for name, up in nodes.items()},
        storages=tuple(Storage("shared", name, shared, up, 1 << 30) for name, up in nodes.items()),
        templates={tier: tuple(TemplateImage(t.template.name, t.template.vmid, node, AT - 86400) for node in homes)
                   for tier, t in platform.tiers.items()},
        seen={BalancerFacts: BalancerFacts(balancers, vip_holders=holders), LogServerFacts: LogServerFacts(hear)},
        quiet_since={name: AT - draw(st.sampled_from([0, 60])) for name in fleet if draw(st.booleans())},
        taken_vmids=frozenset(m.vmid for m in fleet.values()),
        configurations=dict.fromkeys(platform.tiers, ROLE),
    )  # fmt: skip
    return platform, facts
