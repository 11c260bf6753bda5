// Patches, and the long operations that a program waits for.
static class Patches
{
    public static void InASession(IDocumentStore store)
    {
        using var session = store.OpenShop();
        var loaded = session.Load<Product>("products/2");
        session.Advanced.Increment(loaded, p => p.UnitsInStock, 5);
        session.Advanced.Patch(loaded, p => p.Tags, tags => tags.Add("new"));
        session.Advanced.Patch<Company, string>("companies/1", c => c.Name, "Leaf");
        session.SaveChanges();
        Equal((25, "new", "Leaf"), (loaded.UnitsInStock, loaded.Tags[1], store.Load<Company>("companies/1").Name));
    }

    public static void ByScript(IDocumentStore store)
    {
        using var session = store.OpenShop();
        Equal(PatchStatus.Patched, Patch("products/1", "this.Name = load(this.Supplier).Name"));
        Equal("Old Mill", store.Load<Product>("products/1").Name);
        Equal(PatchStatus.DocumentDoesNotExist, Patch("products/9", "this.Name = ''"));
        Throws<JavaScriptException>(() => Patch("products/1", "throw 'no'"));
        Throws<JavaScriptParseException>(() => Patch("products/1", "this.Name = ]"));

        PatchStatus Patch(string id, string script) =>
            store.Operations.Send(new PatchOperation(id, null, new PatchRequest { Script = script }));
    }

    public static void ByQuery(IDocumentStore store)
    {
        using var session = store.OpenShop();
        var options = new QueryOperationOptions { RetrieveDetails = true, StaleTimeout = Patience };
        var patch = new IndexQuery { Query = "from Products where UnitsInStock > 25 update { this.UnitsInStock = 0 }" };
        var patched = Result(new PatchByQueryOperation(patch, options)).Details.Single();
        Equal(PatchStatus.Patched, ((BulkOperationResult.PatchDetails)patched).Status);
        var deletion = new IndexQuery { Query = "from Products where UnitsInStock = 0" };
        var deleted = Result(new DeleteByQueryOperation(deletion, options)).Details.Single();
        Equal("products/3", ((BulkOperationResult.DeleteDetails)deleted).Id);
        Throws<JavaScriptException>(() => Result(new PatchByQueryOperation("from Products update { throw 'no' }")));
        Throws<InvalidQueryException>(() => Result(new PatchByQueryOperation("from Products update { a = + }")));

        BulkOperationResult Result(IOperation<OperationIdResult> operation) =>
            store.Operations.Send(operation).WaitForCompletion<BulkOperationResult>(Patience);
    }

    public static async Task ProgressAndCancellation(IDocumentStore store)
    {
        store.Save([.. Enumerable.Range(0, 200).Select(_ => new Product())]);
        var slow = new QueryOperationOptions { MaxOpsPerSecond = 1 };
        var operation = store.Operations.Send(new DeleteByQueryOperation(new() { Query = "from Products" }, slow));
        var first = new TaskCompletionSource<IOperationProgress>(TaskCreationOptions.RunContinuationsAsynchronously);
        operation.OnProgressChanged += (_, progress) => first.TrySetResult(progress);
        var end = operation.WaitForCompletionAsync(Patience);
        Equal(200, ((DeterminateProgress)await first.Task.WaitAsync(Patience)).Total);
        await operation.KillAsync();
        await Task.WhenAny(end);
        Equal(TaskStatus.Canceled, end.Status);
    }

    public static void Compaction(IDocumentStore store)
    {
        using var session = store.OpenShop();
        var name = IsSharded ? $"{store.Database}$0" : store.Database;
        var compaction = new CompactDatabaseOperation(new() { DatabaseName = name, Documents = true });
        Equal(true, store.Maintenance.Server.Send(compaction).WaitForCompletion<CompactionResult>(Patience).Processed);
        Equal("Green tea", store.Load<Product>("products/1").Name);
    }
}
