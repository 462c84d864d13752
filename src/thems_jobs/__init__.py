"""Jobs that run a highly available WooCommerce shop on Proxmox VE."""

__version__ = "0.1.0"
