// Attachments and counters.
static class Carried
{
    static readonly byte[] Large = new Random(1).GetItems<byte>([1, 13, 10, 45], 1_500_000);

    public static void AttachmentsInASession(IDocumentStore store)
    {
        using var session = store.OpenShop();
        session.Advanced.OptimisticConcurrencyMode = OptimisticConcurrencyMode.Writes;
        var (product, files) = (session.Load<Product>("products/1"), session.Advanced.Attachments);
        product.Name = "With files";
        files.Store(product, "größe.bin", new MemoryStream(Large), "image/png");
        files.Store(product, "empty", new MemoryStream());
        session.SaveChanges();
        files.Rename(product, "empty", "void");
        files.Copy("products/1", "größe.bin", "products/2", "copy");
        session.Advanced.Increment(product, p => p.UnitsInStock, 1);
        session.SaveChanges();
        product.Name = "Still the newest";
        session.SaveChanges();
        Equal(["größe.bin", "void"], files.GetNames(product).Select(each => each.Name));
        Equal((true, false), (files.Exists("products/2", "COPY"), files.Exists("products/1", "empty")));
        using (var one = files.Get("products/2", "copy")) Equal(("image/png", Large), (one.Details.ContentType, Bytes(one.Stream)));
        using (var one = files.Get(product, "void")) Equal(("", 0), (one.Details.ContentType, one.Details.Size));
        using (var one = files.GetRange(product, "größe.bin", 5, 9)) Equal(Large[5..10], Bytes(one.Stream));
        using var many = files.Get([new("products/1", "größe.bin"), new("products/1", "no"), new("products/2", "copy")]);
        for (var count = 0; count < 2; count++) Equal((true, Large), (many.MoveNext(), Bytes(many.Current.Stream)));
    }

    public static void AnAttachmentAndANewSeriesCauseNoConflict(IDocumentStore store)
    {
        using var session = store.OpenShop();
        session.Advanced.OptimisticConcurrencyMode = OptimisticConcurrencyMode.Writes;
        var (product, files) = (session.Load<Product>("products/1"), session.Advanced.Attachments);
        Action[] changes =
        [
            () => files.Store(product, "a", new MemoryStream([1])), () => files.Copy(product, "a", product, "b"),
            () => files.Rename(product, "b", "c"), () => files.Delete(product, "c"),
        ];
        foreach (var change in changes)
        {
            change();
            session.TimeSeriesFor(product, $"Series{product.UnitsInStock}").Append(DateTime.UtcNow, 1);
            session.SaveChanges();
            product.UnitsInStock++;
            session.SaveChanges();
        }
        Equal(product.UnitsInStock, store.Load<Product>(product.Id).UnitsInStock);
    }

    public static void CountersInASession(IDocumentStore store)
    {
        using var session = store.OpenShop();
        var changes = new Inbox<CounterChange>(store.Changes().ForCounterOfDocument("products/1", "likes"));
        session.CountersFor("products/1").Increment("Likes", 3);
        session.SaveChanges();
        Equal(3, changes.Next().Value);
        var one = session.Query<Product>().Where(p => p.Id == "products/1");
        Equal(3, one.Select(p => RavenQuery.Counter(p, "likes")).Single());
        Equal(6, one.Select(p => new { Twice = RavenQuery.Counter(p, "likes") * 2 }).Single().Twice);
        using var other = store.OpenSession();
        other.Query<Product>().Include(include => include.IncludeAllCounters().IncludeCounter(p => p.Supplier, "x")).ToList();
        Equal((3, 1), (other.CountersFor("products/1").Get("likes"), other.Advanced.NumberOfRequests));
    }

    public static void InABulkInsert(IDocumentStore store)
    {
        using (var bulk = store.BulkInsert())
        {
            bulk.Store(new Product(), "products/1");
            bulk.AttachmentsFor("products/1").Store("large", new MemoryStream(Large));
            for (var number = 0; number < 3000; number++) bulk.CountersFor("products/1").Increment($"c{number % 1500}");
        }
        store.Operations.Send(new PutAttachmentOperation("products/1", "again", new MemoryStream(Large)));
        using var session = store.OpenSession();
        Equal(3000, session.CountersFor("products/1").GetAll().Values.Sum());
        var statistics = store.Maintenance.Send(new GetStatisticsOperation());
        Equal((2, 1), (statistics.CountOfAttachments, statistics.CountOfUniqueAttachments));
    }

    static byte[] Bytes(Stream stream)
    {
        using var all = new MemoryStream();
        stream.CopyTo(all);
        return all.ToArray();
    }
}
