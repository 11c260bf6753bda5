// Exports and imports.
static class Dumps
{
    public static async Task ThroughAFile(IDocumentStore store)
    {
        store.OpenShop(new Products_Search()).Dispose();
        var file = Path.GetTempFileName();
        var export = await store.Smuggler.ExportAsync(new DatabaseSmugglerExportOptions { Collections = ["Products"] }, file);
        Equal(3, (await export.WaitForCompletionAsync<SmugglerResult>(Patience)).Documents.ReadCount);
        var script = "if (id(this) == 'products/2') throw 'skip'; this.Name = 'Changed'";
        var import = await store.Smuggler.ImportAsync(new DatabaseSmugglerImportOptions { TransformScript = script }, file);
        var result = await import.WaitForCompletionAsync<SmugglerResult>(Patience);
        File.Delete(file);
        Equal((1, 1, true), (result.Documents.SkippedCount, result.Indexes.ReadCount, result.Messages.Count > 0));
        Equal("Changed", store.Load<Product>("products/1").Name);
    }

    public static async Task IntoAnotherDatabase(IDocumentStore store)
    {
        store.OpenShop().Dispose();
        var other = $"{store.Database}-copy";
        store.Maintenance.Server.Send(new CreateDatabaseOperation(new DatabaseRecord(other)));
        var copy = await store.Smuggler.ExportAsync(new DatabaseSmugglerExportOptions(), store.Smuggler.ForDatabase(other));
        await copy.WaitForCompletionAsync(Patience);
        using (var session = store.OpenSession(other)) Equal(3, session.Query<Product>().Count());
        store.Maintenance.Server.Send(new DeleteDatabasesOperation(other, hardDelete: true));
    }

    public static async Task WithProgress(IDocumentStore store)
    {
        var changes = await store.Changes(store.Database, "A").EnsureConnectedNow();
        var inbox = new Inbox<OperationStatusChange>(changes.ForAllOperations());
        var export = await store.Smuggler.ExportAsync(new DatabaseSmugglerExportOptions(), Stream.Null);
        await export.WaitForCompletionAsync(Patience);
        Equal(0, ((SmugglerProgressBase)inbox.Next().State.Progress).Documents.ReadCount);
    }
}
