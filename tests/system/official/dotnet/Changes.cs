// Notifications, and the cache that relies on them.
static class Changes
{
    public static async Task OfDocuments(IDocumentStore store)
    {
        var changes = await store.Changes().EnsureConnectedNow();
        var one = new Inbox<DocumentChange>(changes.ForDocument("PRODUCTS/2"));
        var orders = new Inbox<DocumentChange>(changes.ForDocumentsInCollection<Order>());
        using var session = store.OpenShop();
        List<string> heard = [orders.Next().Id, orders.Next().Id, orders.Next().Id];
        if (IsSharded) heard.Sort(); // Order holds only within a shard.
        Equal(["orders/1", "orders/2", "orders/3"], heard);
        Equal(session.Advanced.GetChangeVectorFor(session.Load<Product>("products/2")), one.Next().ChangeVector);
        session.Delete("products/2");
        session.SaveChanges();
        Equal(DocumentChangeTypes.Delete, one.Next().Type);
    }

    public static async Task OfIndexes(IDocumentStore store)
    {
        var changes = await store.Changes().EnsureConnectedNow();
        var inbox = new Inbox<IndexChange>(changes.ForIndex("Products/Search"));
        using var session = store.OpenShop(new Products_Search());
        var first = inbox.Next().Type;
        // The notifications of different shards have no order, and only one shard reports the new index.
        while (IsSharded && first == IndexChangeTypes.BatchCompleted) first = inbox.Next().Type;
        Equal(IndexChangeTypes.IndexAdded, first);
        Equal(IndexChangeTypes.BatchCompleted, inbox.Next().Type);
    }

    public static void AggressiveCaching(IDocumentStore store)
    {
        store.Save(new Product { Id = "products/1", Name = "Old" });
        using var caching = store.AggressivelyCache();
        Eventually(() =>
        {
            var requests = store.GetRequestExecutor().NumberOfServerRequests;
            Equal("Old", store.Load<Product>("products/1").Name);
            return store.GetRequestExecutor().NumberOfServerRequests == requests;
        });
        store.Save(new Product { Id = "products/1", Name = "New" });
        Eventually(() => store.Load<Product>("products/1").Name == "New");
    }

    public static void UnchangedQueriesComeFromTheCache(IDocumentStore store)
    {
        using var session = store.OpenShop();
        session.Query<Product>().Statistics(out _).ToList();
        Equal(3, session.Query<Product>().Statistics(out var statistics).ToList().Count);
        Equal(-1, statistics.DurationInMs);
    }
}
