"""Backup jobs, which the lab stores and never runs. See API2/Backup.pm of pve-manager 9.2.11."""

from thems_jobs.lab.api.cluster import Call, Cluster
from thems_jobs.lab.api.configs import Values
from thems_jobs.lab.api.formats import split_list


def list_jobs(call: Call) -> list[Values]:
    """GET cluster/backup."""
    return [{"type": "vzdump", **job} for job in call.cluster.backup_jobs]


def add_job(call: Call) -> None:
    """POST cluster/backup."""
    job = {key: str(value) for key, value in call.params.items()}
    call.cluster.save_backup_jobs([*call.cluster.backup_jobs, job])


def purge_vm(cluster: Cluster, vmid: int) -> None:
    """Remove a VM from the jobs that select it by VMID. A job without any is deleted."""
    jobs = [
        {**job, "vmid": ",".join(one for one in split_list(job["vmid"]) if one != str(vmid))} if "vmid" in job else job
        for job in cluster.backup_jobs
    ]
    cluster.save_backup_jobs([job for job in jobs if job.get("vmid") != ""])
