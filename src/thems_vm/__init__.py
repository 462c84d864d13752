"""The programs that run on the VMs. `thems_jobs.programs` packs each into a zipapp.

They need only Debian 12's Python, except that thems-uploads needs python3-fusepy and thems-proxysql python3-pymysql.
Import with `from thems_vm.PACKAGE.MODULE import NAME`, at the top: these lines decide what a zipapp contains.

The `results` modules are the contract with the clients. A client meets older programs during an upgrade, so a new
field needs a default. Each tier has its own, so that a change rebuilds no other tier's template.
"""
