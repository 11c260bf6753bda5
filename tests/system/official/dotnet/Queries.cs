// LINQ without a static index, and the exceptions that programs catch.
static class Queries
{
    public static void Conditions(IDocumentStore store)
    {
        using var session = store.OpenShop();
        var products = session.Query<Product>().Fresh();
        Equal(["Black tea", "Green tea"], Names(products.Where(p => p.PricePerUnit < 5 && p.Tags.Contains("drink"))));
        Equal(["Rye bread"], Names(products.Where(p => p.Name.StartsWith("rye") || p.UnitsInStock.In(7, 8))));
        Equal(["Black tea", "Rye bread"], Names(products.Search(p => p.Name, "black bread")));
        var orders = session.Query<Order>().Fresh();
        Equal(2, orders.Count(o => o.Lines.Any(line => line.Product == "products/1")));
        Equal("orders/3", orders.Single(o => o.OrderedAt > new DateTime(2022, 6, 1)).Id);

        static List<string> Names(IQueryable<Product> query) => query.OrderBy(p => p.Name).Select(p => p.Name).ToList();
    }

    public static void Paging(IDocumentStore store)
    {
        using var session = store.OpenShop();
        var page = session.Query<Product>().Statistics(out var statistics).OrderByDescending(p => p.PricePerUnit);
        Equal("Green tea", page.Skip(1).Take(1).ToList().Single().Name);
        Equal(3, statistics.TotalResults);
    }

    public static void Projections(IDocumentStore store)
    {
        using var session = store.OpenShop();
        var query = from o in session.Query<Order>()
                    where o.Id == "orders/1"
                    let company = RavenQuery.Load<Company>(o.Company)
                    select new { Order = o, Buyer = company.Name.ToUpper(), Units = o.Lines.Sum(l => l.Quantity) };
        var found = query.Single();
        Equal(("orders/1", "GREEN LEAF", 2), (found.Order.Id, found.Buyer, found.Units));
        using var stream = session.Advanced.Stream(query);
        stream.MoveNext();
        Equal(true, stream.Current.Metadata.ContainsKey("@index-score"));
    }

    public static async Task AStreamWhoseProjectionFails(IDocumentStore store)
    {
        store.Save([.. Enumerable.Range(0, 3000).Select(number => new Product { UnitsInStock = number })]);
        foreach (var last in new[] { 0, 2, 2999 })
        {
            var text = $"declare function f(p) {{ if (p.UnitsInStock == {last}) throw new Error('too far'); "
                + "return { Name: 'x'.repeat(500) } } from Products p select f(p)";
            using var session = store.OpenAsyncSession();
            var message = "";
            try
            {
                await using var stream = await session.Advanced.StreamAsync(session.Advanced.AsyncRawQuery<Product>(text));
                while (await stream.MoveNextAsync()) { }
            }
            catch (Exception error) { message = error.ToString(); }
            Equal(true, message.Contains("Error: too far"));
        }
    }

    public static void Groups(IDocumentStore store)
    {
        using var session = store.OpenShop();
        var groups = session.Query<Order>().GroupBy(o => o.Company)
            .Select(g => new { Company = g.Key, Count = g.Count() });
        Equal(new { Company = "companies/1", Count = 2 }, groups.OrderByDescending(g => g.Count).First());
        var sizes = session.Query<Order>().GroupBy(o => o.Company.Length)
            .Select(g => new { Length = g.Key, Orders = g.Count(), Units = g.Sum(o => o.Lines.Sum(l => l.Quantity)) });
        var units = session.Query<Order>().ToList().SelectMany(o => o.Lines).Sum(l => l.Quantity);
        Equal(new { Length = 11, Orders = 3, Units = units }, sizes.Where(g => g.Units > 0).ToList().Single());
    }

    public static void ComputedProjections(IDocumentStore store)
    {
        using var session = store.OpenShop();
        var order = session.Load<Order>("orders/1");
        var orders = session.Query<Order>().Where(o => o.Id == order.Id);
        Equal(new { order.Lines.Count, order.OrderedAt.Year, order.OrderedAt.DayOfWeek },
            orders.Select(o => new { o.Lines.Count, o.OrderedAt.Year, o.OrderedAt.DayOfWeek }).Single());
        var id = order.Company;
        var texts = from package in orders
                    let company = RavenQuery.Load<Company>(id)
                    select new { Text = $"{company.Name}: {package.Lines.Max(l => l.Quantity)}" };
        Equal($"{session.Load<Company>(id).Name}: {order.Lines.Max(l => l.Quantity)}", texts.Single().Text);
    }

    public static void WrongQueries(IDocumentStore store)
    {
        using var session = store.OpenShop(new Products_Names());
        Throws<RavenException>(Raw("from Products where"));
        Throws<InvalidQueryException>(Raw("from Products where Name = $missing"));
        Throws<InvalidQueryException>(Raw("from Products p select { Name: + }"));
        Throws<IndexDoesNotExistException>(Raw("from index Missing"));
        var error = Throws<RavenException>(Raw("from index 'Products/Names' where Missing = 1"));
        Equal(true, error.InnerException is ArgumentException);
        Throws<DatabaseDoesNotExistException>(() => store.OpenSession("missing").Load<Product>("products/1"));

        Action Raw(string text) => () => session.Advanced.RawQuery<Product>(text).ToList();
    }

    public static void WaitingInVain(IDocumentStore store)
    {
        using var session = store.OpenShop(new Products_Names());
        store.Maintenance.Send(new StopIndexingOperation());
        var moment = TimeSpan.FromMilliseconds(100);
        session.Advanced.WaitForIndexesAfterSaveChanges(moment);
        session.Store(new Product());
        Throws<RavenTimeoutException>(session.SaveChanges);
        var query = session.Query<Product, Products_Names>()
            .Customize(options => options.WaitForNonStaleResults(moment));
        Throws<TimeoutException>(() => query.ToList());
        var deletion = new DeleteByQueryOperation("from index 'Products/Names'");
        Throws<RavenException>(() => store.Operations.Send(deletion).WaitForCompletion(Patience));
        var waiting = new QueryOperationOptions { IndexPatchOptions = new(moment) };
        waiting.IndexPatchOptions.ThrowOnTimeoutInWaitForIndexes = true;
        var patch = new PatchByQueryOperation(new() { Query = "from Products update { this.Name = '' }" }, waiting);
        Throws<RavenTimeoutException>(() => store.Operations.Send(patch).WaitForCompletion(Patience));
    }
}

public class Products_Names : AbstractIndexCreationTask<Product>
{
    public Products_Names() => Map = products => from p in products select new { p.Name };
}
