// Storing and loading documents.
static class Sessions
{
    public static async Task StoreChangeDelete(IDocumentStore store)
    {
        using var session = store.OpenAsyncSession();
        var product = new Product { Name = "Thé \"vert\" 🍵", PricePerUnit = 1234567890.123456789m };
        await session.StoreAsync(product);
        await session.SaveChangesAsync();
        Equal(product, store.Load<Product>("products/1-A"));
        product.UnitsInStock = 5;
        await session.SaveChangesAsync();
        Equal(5, store.Load<Product>(product.Id).UnitsInStock);
        session.Delete(product);
        await session.SaveChangesAsync();
        Equal(null, store.Load<Product>(product.Id));
    }

    public static void LoadingChangesNothing(IDocumentStore store)
    {
        using var session = store.OpenShop();
        Equal(3, session.Advanced.LoadStartingWith<Product>("products/").Length);
        Equal(true, session.Advanced.Exists("orders/1"));
        var vector = session.Advanced.GetChangeVectorFor(session.Load<Company>("companies/1"));
        Equal(false, session.Advanced.HasChanges);
        session.Advanced.Clear();
        Equal((null, vector), session.Advanced.ConditionalLoad<Company>("companies/1", vector));
    }

    public static void Identities(IDocumentStore store)
    {
        store.Maintenance.Send(new SeedIdentityForOperation("products", 41));
        store.Save(new Product { Id = "products|", Name = "Tea" });
        Equal("Tea", store.Load<Product>("products/42").Name);
    }

    public static void OptimisticConcurrency(IDocumentStore store)
    {
        using var session = store.OpenShop();
        var product = session.Load<Product>("products/1");
        var vector = session.Advanced.GetChangeVectorFor(product);
        store.Save(new Product { Id = product.Id });
        product.Name = "Late";
        session.Store(product, vector, product.Id);
        var error = Throws<ConcurrencyException>(session.SaveChanges);
        Equal((product.Id, vector), (error.Id, error.ExpectedChangeVector));
        session.Advanced.Refresh(product);
        Equal(session.Advanced.GetChangeVectorFor(product), error.ActualChangeVector);
    }

    public static void ConcurrencyOfReads(IDocumentStore store)
    {
        store.OpenShop().Dispose();
        ReadThenSave("orders/7", changed: "products/2");
        Throws<ConcurrencyException>(() => ReadThenSave("orders/8", changed: "products/1"));
        Throws<ConcurrencyException>(() => ReadThenSave("orders/8", changed: "products/9"));
        Equal(("orders/7", null), (store.Load<Order>("orders/7").Id, store.Load<Order>("orders/8")));

        void ReadThenSave(string id, string changed)
        {
            var options = new SessionOptions { OptimisticConcurrencyMode = OptimisticConcurrencyMode.WritesAndReads };
            using var session = store.OpenSession(options);
            session.Load<Product>(["products/1", "products/9"]);
            store.Save(new Product { Id = changed });
            session.Store(new Order(), id);
            session.SaveChanges();
        }
    }

    public static void SettingsThroughTheRecord(IDocumentStore store)
    {
        using var session = store.OpenShop(new Products_Search(), new Orders_ByCompany(), new Orders_ByProduct());
        Equal(1, session.Query<Company>().Count(c => c.Name == "Old Mill"));
        var server = store.Maintenance.Server;
        var record = server.Send(new GetDatabaseRecordOperation(store.Database));
        record.Settings["Indexing.MapBatchSize"] = "200";
        server.Send(new UpdateDatabaseOperation(record, record.Etag));
        Equal(record.Settings, server.Send(new GetDatabaseRecordOperation(store.Database)).Settings);
        Throws<ConcurrencyException>(() => server.Send(new UpdateDatabaseOperation(record, record.Etag)));
    }

    public static void Includes(IDocumentStore store)
    {
        using var session = store.OpenShop();
        session.Include<Order, Company>(o => o.Company).Include("SupplierByProduct.$Keys")
            .Include("SupplierByProduct.$Values").Load("orders/1");
        AllAreLoaded(1);
        session.Advanced.Clear();
        session.Query<Order>().Where(o => o.Id == "orders/1").Include<Order, Company>(o => o.Company)
            .Include("SupplierByProduct.$Keys").Include("SupplierByProduct.$Values").ToList();
        AllAreLoaded(2);

        void AllAreLoaded(int requests)
        {
            Equal("Green Leaf", session.Load<Company>("companies/1")?.Name);
            Equal("Old Mill", session.Load<Company>("companies/2")?.Name);
            Equal("Black tea", session.Load<Product>("products/2")?.Name);
            Equal(requests, session.Advanced.NumberOfRequests);
        }
    }

    public static void LazyRequests(IDocumentStore store)
    {
        using var session = store.OpenShop();
        var product = session.Advanced.Lazily.Load<Product>("products/1");
        var missing = session.Advanced.Lazily.Load<Product>("products/9");
        var count = session.Query<Order>().CountLazily();
        Equal(("Green tea", null, 3), (product.Value.Name, missing.Value, count.Value));
        Equal(1, session.Advanced.NumberOfRequests);
    }

    public static void BulkInsertAndStreams(IDocumentStore store)
    {
        var options = new BulkInsertOptions { CompressionLevel = CompressionLevel.Fastest };
        foreach (var algorithm in new[] { HttpCompressionAlgorithm.Zstd, HttpCompressionAlgorithm.Gzip })
        {
            using var other = new DocumentStore { Urls = store.Urls, Database = store.Database };
            other.Conventions.HttpCompressionAlgorithm = algorithm;
            using var bulk = other.Initialize().BulkInsert(options);
            for (var number = 0; number < 1500; number++) bulk.Store(new Product { UnitsInStock = 1 });
        }
        using var session = store.OpenSession();
        Equal(3000, Sum(session.Advanced.Stream<Product>("products/")));
        Equal(3000, Sum(session.Advanced.Stream(session.Query<Product>(), out var statistics)));
        Equal(3000, statistics.TotalResults);

        static int Sum(IEnumerator<StreamResult<Product>> stream)
        {
            var sum = 0;
            using (stream) while (stream.MoveNext()) sum += stream.Current.Document.UnitsInStock;
            return sum;
        }
    }

    public static void ClusterWideSessions(IDocumentStore store)
    {
        Register("Ada");
        var error = Throws<ClusterTransactionConcurrencyException>(() => Register("Bob"));
        Equal("names/leaf", error.ConcurrencyViolations.Single().Id);
        Equal("Ada", store.Operations.Send(new GetCompareExchangeValueOperation<string>("names/leaf")).Value);
        Equal(("Ada", null), (store.Load<Company>("companies/Ada").Name, store.Load<Company>("companies/Bob")));

        void Register(string name)
        {
            using var session = store.OpenSession(new SessionOptions { TransactionMode = TransactionMode.ClusterWide });
            session.Advanced.ClusterTransaction.CreateCompareExchangeValue("names/leaf", name);
            session.Store(new Company { Name = name }, $"companies/{name}");
            session.SaveChanges();
        }
    }

    public static async Task SampleData(IDocumentStore store)
    {
        using var http = new HttpClient();
        var url = $"{store.Urls[0]}/databases/{store.Database}/studio/sample-data";
        Equal(204, (int)(await http.PostAsync(url, null)).StatusCode);
        Equal(500, (int)(await http.PostAsync(url, null)).StatusCode);
        Equal(1059, store.Maintenance.Send(new GetStatisticsOperation()).CountOfDocuments);
        using var session = store.OpenSession();
        var order = session.Load<Order>("orders/830-A");
        Equal(1998, order.OrderedAt.Year);
        Equal(true, session.Load<Product>(order.Lines[0].Product).PricePerUnit > 0);
        Equal(830, session.Query<Order>("Orders/Totals").Fresh().Count());
        Equal(830, session.Query<Orders_ByCompany.Result>("Orders/ByCompany").Fresh().ToList().Sum(r => r.Count));
        store.Save(order = new Order());
        Equal("orders/831-A", order.Id);
    }
}
