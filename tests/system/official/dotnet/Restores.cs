// A backup becomes a new database.
static class Restores
{
    public static void FromAFolder(IDocumentStore store)
    {
        using var source = store.OpenShop();
        var (folder, name) = (Directory.CreateTempSubdirectory(), store.Database + "-again");
        var backup = new BackupConfiguration { LocalSettings = new() { FolderPath = folder.FullName } };
        store.Maintenance.Send(new BackupOperation(backup)).WaitForCompletion();
        var order = new RestoreBackupConfiguration { DatabaseName = name, BackupLocation = folder.GetDirectories()[0].FullName };
        var result = store.Maintenance.Server.Send(new RestoreBackupOperation(order)).WaitForCompletion<RestoreResult>();
        Equal(store.Maintenance.Send(new GetStatisticsOperation()).CountOfDocuments, result.Documents.ReadCount);
        using var restored = store.OpenSession(name);
        Equal(source.Load<Product>("products/1").Name, restored.Load<Product>("products/1").Name);
        store.Maintenance.Server.Send(new DeleteDatabasesOperation(name, hardDelete: true));
        folder.Delete(recursive: true);
    }
}
