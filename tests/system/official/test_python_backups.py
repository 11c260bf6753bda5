"""Backup tasks through the official Python client, which knows only the server-wide ones."""

from datetime import timedelta
from pathlib import Path

from ravendb import DocumentStore, GetDatabaseRecordOperation
from ravendb.documents.operations.backups.settings import FtpSettings, LocalSettings, RetentionPolicy
from ravendb.documents.operations.ongoing_tasks import OngoingTaskType
from ravendb.serverwide.operations import configuration


def test_server_wide_tasks_come_back_as_they_were_sent(store: DocumentStore, tmp_path: Path) -> None:
    """Tasks without a name get one each, a task that is sent back replaces itself, and the record has their copies."""
    send = store.maintenance.server.send
    task = configuration.ServerWideBackupConfiguration()
    task.disabled, task.full_backup_frequency = True, " 30 3 * * 6"
    task.local_settings, task.ftp_settings = LocalSettings(folder_path=str(tmp_path)), FtpSettings(disabled=True)
    task.retention_policy = RetentionPolicy(False, timedelta(days=3))
    names = [send(configuration.PutServerWideBackupConfigurationOperation(task)).name for _ in range(2)]
    try:
        assert names == ["Backup to Local", "Backup to Local #2"]
        read = send(configuration.GetServerWideBackupConfigurationOperation(names[1]))
        assert read.retention_policy.minimum_backup_age_to_keep == timedelta(days=3)
        send(configuration.PutServerWideBackupConfigurationOperation(read))
        assert len(send(GetDatabaseRecordOperation(store.database)).periodic_backups) == 2
    finally:
        for name in names:
            send(configuration.DeleteServerWideTaskOperation(name, OngoingTaskType.BACKUP))
    assert send(configuration.GetServerWideBackupConfigurationsOperation()) == []
