"""A database of which address is in which country, as PowerDNS reads it."""

from collections.abc import Mapping
from pathlib import Path

from mmdb_writer import MMDBWriter
from netaddr import IPSet


def write_countries(path: Path, countries: Mapping[str, str]) -> Path:
    """Given the country of each network, write them into a file."""
    writer = MMDBWriter(4, "Country")
    for network, country in countries.items():
        writer.insert_network(IPSet([network]), {"country": {"iso_code": country}})
    writer.to_db_file(str(path))
    return path
