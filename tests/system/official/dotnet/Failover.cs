// A database on three nodes. The program asks its caller to kill or start a node, and waits for a line in reply.
static class Failover
{
    public static async Task ThePreferredNodeDies(IDocumentStore store)
    {
        using (var session = store.OpenSession())
        {
            session.Advanced.WaitForReplicationAfterSaveChanges(Patience, replicas: 2);
            session.Store(new Product { Name = "Before" }, "products/1");
            session.SaveChanges();
        }
        // When notifications fail over, the client reloads its topology and forgets which nodes have failed.
        // A request of the same store that fails over at that moment gives up, so they get a store of their own.
        using var listener = new DocumentStore { Urls = store.Urls, Database = store.Database }.Initialize();
        var inbox = new Inbox<DocumentChange>((await listener.Changes().EnsureConnectedNow()).ForDocument("products/2"));
        var (_, preferred) = await store.GetRequestExecutor().GetPreferredNode();
        Ask($"kill {preferred.Url}");

        Equal("Before", store.Load<Product>("products/1").Name);
        Eventually(() =>
        {
            store.Save(new Product { Id = "products/2", Name = "After" });
            return inbox.HasAny;
        });
        store.Operations.Send(new PatchByQueryOperation("from Products update { this.UnitsInStock = 7 }"))
            .WaitForCompletion(Patience);
        Equal(true, store.Operations.Send(new PutCompareExchangeValueOperation<int>("lock", 1, 0)).Successful);

        Ask($"start {preferred.Url}");
        using var returned = new DocumentStore
        {
            Urls = [preferred.Url], Database = store.Database, Conventions = { DisableTopologyUpdates = true },
        }.Initialize();
        Eventually(() => returned.Load<Product>("products/1").UnitsInStock == 7);
    }

    static void Ask(string order)
    {
        Console.WriteLine(order);
        Console.ReadLine();
    }
}
