// What only a sharded database does. An id that ends with `$` and another id is in the shard of that id.
static class Shards
{
    class Invoice
    {
        public string Id { get; set; }
        public int Total { get; set; }
    }

    public static void AContextSelectsShards(IDocumentStore store)
    {
        using var session = store.OpenSession();
        var tenants = Enumerable.Range(0, 20).Select(number => $"tenants/{number}").ToArray();
        foreach (var tenant in tenants) session.Store(new Invoice { Total = 1 }, $"invoices/1${tenant}");
        session.SaveChanges();

        string[] TenantsBeside(string tenant) => session.Query<Invoice>().Fresh()
            .Customize(options => options.ShardContext(context => context.ByDocumentId(tenant)))
            .Where(invoice => invoice.Total == 1).ToList().Select(invoice => invoice.Id.Split('$')[1]).ToArray();

        var shards = new List<string[]>();
        foreach (var tenant in tenants)
            if (!shards.Any(shard => shard.Contains(tenant))) shards.Add(TenantsBeside(tenant));
        Equal(3, shards.Count);
        Equal(tenants.Order(), shards.SelectMany(shard => shard).Order());
        var inTwo = session.Advanced.DocumentQuery<Invoice>()
            .ShardContext(context => context.ByDocumentIds([shards[0][0], shards[2][0]]));
        Equal(shards[0].Length + shards[2].Length, inTwo.Count());
    }

    public static void TheRecordListsTheShards(IDocumentStore store) =>
        Equal(3, store.Maintenance.Server.Send(new GetDatabaseRecordOperation(store.Database)).Sharding.Shards.Count);
}
