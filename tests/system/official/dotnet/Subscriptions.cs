// Data subscriptions and their workers.
static class Subscriptions
{
    static SubscriptionWorkerOptions Options(string name, SubscriptionOpeningStrategy strategy = default) =>
        new(name) { Strategy = strategy, TimeToWaitBeforeConnectionRetry = TimeSpan.FromMilliseconds(100) };

    static void Ends<T>(Task work) where T : Exception => Throws<T>(() => work.WaitAsync(Patience).GetAwaiter().GetResult());

    static void Drain<T>(IDocumentStore store, string name, Action<SubscriptionBatch<T>> process) where T : class
    {
        var options = Options(name);
        options.CloseWhenNoDocsLeft = true;
        using var worker = store.Subscriptions.GetSubscriptionWorker<T>(options);
        Ends<SubscriptionClosedException>(worker.Run(process));
    }

    public static void APredicateAndAProjection(IDocumentStore store)
    {
        foreach (var count in new[] { 1, 2, 3 })
            store.Save(new Product { Id = $"products/{count}", Name = "Tée", UnitsInStock = count, Tags = [$"t{count}"] });
        var name = store.Subscriptions.Create(new SubscriptionCreationOptions<Product>
        {
            Filter = product => product.UnitsInStock > 1 && product.Tags.Any(tag => tag != "t3"),
            Projection = product => new { Name = product.Name + product.UnitsInStock },
        });
        List<string> found = [];
        Drain<Product>(store, name, batch => found.AddRange(batch.Items.Select(each => each.Id + each.Result.Name)));
        Equal(["products/2Tée2"], found);
    }

    public static void Includes(IDocumentStore store)
    {
        store.Save(new Company { Id = "companies/1", Name = "Acme" });
        store.Save(new Order { Id = "orders/1", Company = "companies/1" });
        using (var session = store.OpenSession())
        {
            session.CountersFor("orders/1").Increment("Views", 3);
            session.TimeSeriesFor("orders/1", "Heat").Append(DateTime.UtcNow.AddHours(-1), 7);
            session.SaveChanges();
        }
        var name = store.Subscriptions.Create(new SubscriptionCreationOptions<Order>
        {
            Includes = with => with.IncludeDocuments(order => order.Company).IncludeCounter("Views")
                .IncludeTimeSeries("Heat", TimeSeriesRangeType.Last, 5),
        });
        object found = null;
        Drain<Order>(store, name, batch =>
        {
            using var session = batch.OpenSession();
            found = new object[] { session.Load<Company>("companies/1").Name, session.CountersFor("orders/1").Get("Views"),
                session.Advanced.NumberOfRequests, session.TimeSeriesFor("orders/1", "Heat").Get()[0].Value };
        });
        Equal(new object[] { "Acme", 3, 0, 7.0 }, found);
    }

    public static void AFailingScriptAndAFailingWorker(IDocumentStore store)
    {
        store.Save(new Product { Id = "products/1" });
        var query = "declare function f(p) { throw 'no price'; } from Products as p select f(p)";
        var name = store.Subscriptions.Create(new SubscriptionCreationOptions { Query = query });
        using (var worker = store.Subscriptions.GetSubscriptionWorker<Product>(Options(name)))
            Ends<SubscriberErrorException>(worker.Run(batch => { _ = batch.Items[0].Result; }));
        var found = "";
        Drain<Product>(store, name, batch => found = batch.Items[0].Id + batch.Items[0].ExceptionMessage.Contains("no price"));
        Equal("products/1True", found);
    }

    public static void TakeOverAndAnUpdate(IDocumentStore store)
    {
        store.Save(new Product { Id = "products/1" });
        var name = store.Subscriptions.Create<Product>();
        ConcurrentBag<string> found = [];
        using var first = store.Subscriptions.GetSubscriptionWorker(Options(name));
        var work = first.Run(batch => found.Add(batch.Items[0].Id));
        Eventually(() => store.Subscriptions.GetSubscriptionState(name).LastBatchAckTime != null);
        using var second = store.Subscriptions.GetSubscriptionWorker(Options(name, SubscriptionOpeningStrategy.TakeOver));
        var taken = second.Run(batch => found.Add(batch.Items[0].Id));
        Ends<SubscriptionInUseException>(work);
        store.Subscriptions.Update(new SubscriptionUpdateOptions { Name = name, Query = "from Companies" });
        store.Save(new Company { Id = "companies/1" });
        Eventually(() => found.Contains("companies/1"));
        var task = (OngoingTaskSubscription)store.Maintenance.Send(new GetOngoingTaskInfoOperation(name, OngoingTaskType.Subscription));
        Equal("from Companies", task.Query);
        store.Subscriptions.Delete(name);
        Ends<SubscriptionDoesNotExistException>(taken);
    }

    public static void TheOutputOfAnIndex(IDocumentStore store)
    {
        void Define() => store.Maintenance.Send(new PutIndexesOperation(new IndexDefinition
        {
            Name = "Stock", Maps = { "from p in docs.Products select new { p.Name, p.UnitsInStock }" },
            Reduce = "from r in results group r by r.Name into g select new { Name = g.Key, UnitsInStock = g.Sum(x => x.UnitsInStock) }",
            OutputReduceToCollection = "Stocks",
        }));
        if (IsSharded)
        {
            Throws<Raven.Client.Exceptions.Sharding.NotSupportedInShardingException>(Define);
            return;
        }
        Define();
        var name = store.Subscriptions.Create(new SubscriptionCreationOptions { Query = "from Stocks" });
        var last = 0;
        using var worker = store.Subscriptions.GetSubscriptionWorker<Product>(Options(name));
        _ = worker.Run(batch => { last = batch.Items[^1].Result.UnitsInStock; });
        foreach (var count in new[] { 1, 2 })
        {
            store.Save(new Product { Id = $"products/{count}", Name = "Tea", UnitsInStock = 5 });
            Eventually(() => last == 5 * count);
        }
    }
}
