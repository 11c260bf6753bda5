// Backups by hand and as tasks. The server runs on this machine, and writes to a temporary folder.
static class Backups
{
    public static void ByHand(IDocumentStore store) => InFolder(store, local =>
    {
        var result = store.Maintenance.Send(new BackupOperation(new BackupConfiguration { LocalSettings = local }))
            .WaitForCompletion<BackupResult>(Patience);
        Equal(1L, result.Documents.ReadCount);
        Equal(true, File.Exists(Path.Combine(local.FolderPath, result.LocalBackup.BackupDirectory, result.LocalBackup.FileName)));
    });

    public static void AsATask(IDocumentStore store) => InFolder(store, local =>
    {
        var id = store.Maintenance.Send(new UpdatePeriodicBackupOperation(new PeriodicBackupConfiguration
        {
            LocalSettings = local, FullBackupFrequency = "0 0 29 2 *",
            RetentionPolicy = new() { MinimumBackupAgeToKeep = TimeSpan.FromDays(14) },
        })).TaskId;
        PeriodicBackupStatus Status() => store.Maintenance.Send(new GetPeriodicBackupStatusOperation(id)).Status;
        Equal(true, Status() == null);
        foreach (var isFull in new[] { true, false })
        {
            store.Save(new Product { Name = "More" });
            store.Maintenance.Send(new StartBackupOperation(isFull, id)).WaitForCompletion(Patience);
            Equal(isFull, Status().IsFull);
        }
        Equal(2, Directory.GetFiles(Status().LocalBackup.BackupDirectory, "*-backup").Length);
        var task = (OngoingTaskBackup)store.Maintenance.Send(new GetOngoingTaskInfoOperation(id, OngoingTaskType.Backup));
        Equal(("Backup to Local", 29), (task.TaskName, task.NextBackup.DateTime.Day));
        store.Maintenance.Send(new DelayBackupOperation(id, TimeSpan.FromHours(1)));
        Equal(true, Status().DelayUntil > DateTime.UtcNow);
        var stored = store.Maintenance.Server.Send(new GetDatabaseRecordOperation(store.Database)).PeriodicBackups.Single();
        Equal(14, stored.RetentionPolicy.MinimumBackupAgeToKeep.Value.Days);
        Equal(id, store.Maintenance.Send(new UpdatePeriodicBackupOperation(stored)).TaskId);
        store.Maintenance.Send(new DeleteOngoingTaskOperation(id, OngoingTaskType.Backup));
    });

    public static void ForAllDatabases(IDocumentStore store)
    {
        var server = store.Maintenance.Server;
        var name = server.Send(new PutServerWideBackupConfigurationOperation(new() { Disabled = true, FullBackupFrequency = "0 2 * * *" })).Name;
        Equal("0 2 * * *", server.Send(new GetServerWideBackupConfigurationOperation(name)).FullBackupFrequency);
        server.Send(new DeleteServerWideTaskOperation(name, OngoingTaskType.Backup));
        Equal(0, server.Send(new GetServerWideBackupConfigurationsOperation()).Length);
    }

    static void InFolder(IDocumentStore store, Action<LocalSettings> steps)
    {
        var folder = Directory.CreateTempSubdirectory();
        store.Save(new Product { Id = "products/1", Name = "Tea" });
        try { steps(new LocalSettings { FolderPath = folder.FullName }); }
        finally { folder.Delete(recursive: true); }
    }
}
