"""A GeoIP database in the format that PowerDNS reads."""

from collections.abc import Mapping
from pathlib import Path

from mmdb_writer import MMDBWriter
from netaddr import IPSet


def write_countries(path: Path, countries: Mapping[str, str]) -> Path:
    """Write a MaxMind DB file from a mapping of network to country code."""
    writer = MMDBWriter(4, "Country")
    for network, country in countries.items():
        writer.insert_network(IPSet([network]), {"country": {"iso_code": country}})
    writer.to_db_file(str(path))
    return path
