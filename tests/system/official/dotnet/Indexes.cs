// Static indexes of each kind.
public class Products_Search : AbstractIndexCreationTask<Product>
{
    public Products_Search()
    {
        Map = products => from p in products
                          let supplier = LoadDocument<Company>(p.Supplier)
                          select new { p.Name, p.PricePerUnit, p.Tags, Supplier = supplier.Name };
        Index(p => p.Name, FieldIndexing.Search);
        Store(p => p.Name, FieldStorage.Yes);
        Store(p => p.Supplier, FieldStorage.Yes);
        TermVector(p => p.Name, FieldTermVector.WithPositionsAndOffsets);
        Suggestion(p => p.Name);
        SearchEngineType = Raven.Client.Documents.Indexes.SearchEngineType.Lucene;
    }
}

public class Orders_ByCompany : AbstractIndexCreationTask<Order, Orders_ByCompany.Result>
{
    public class Result
    {
        public string Company;
        public int Count;
    }

    public Orders_ByCompany(string output = null)
    {
        Map = orders => from o in orders select new Result { Company = o.Company, Count = 1 };
        Reduce = results => from r in results
                            group r by r.Company into g
                            select new Result { Company = g.Key, Count = g.Sum(r => r.Count) };
        OutputReduceToCollection = output;
    }
}

public class Everything_ByName : AbstractMultiMapIndexCreationTask
{
    public Everything_ByName()
    {
        AddMap<Company>(companies => from c in companies select new { c.Name });
        AddMap<Product>(products => from p in products select new { p.Name });
    }
}

public class Companies_ByPlace : AbstractIndexCreationTask<Company>
{
    public Companies_ByPlace() =>
        Map = companies => from c in companies select new { Place = CreateSpatialField(c.Latitude, c.Longitude) };
}

public class Orders_ByProduct : AbstractJavaScriptIndexCreationTask
{
    public Orders_ByProduct() => Maps = ["map('Orders', o => o.Lines.map(line => ({ Product: line.Product })))"];
}

static class Indexes
{
    public static void FullText(IDocumentStore store)
    {
        using var session = store.OpenShop(new Products_Search());
        Equal("Green tea", Products().Search(p => p.Name, "green tea").OrderByScore().First().Name);
        Equal("Old Mill", Products().Select(p => p.Supplier).First());
        Equal(["bread"], Products().SuggestUsing(s => s.ByField(p => p.Name, "braad")).Execute()["Name"].Suggestions);
        Products().Highlight(p => p.Name, 50, 1, out var marks).Search(p => p.Name, "rye").ToList();
        Equal(true, marks.GetFragments("products/3").Single().Contains(">Rye</b>"));
        var options = new MoreLikeThisOptions
        {
            Fields = ["Name"], MinimumDocumentFrequency = 1, MinimumTermFrequency = 1,
        };
        var alike = Products().MoreLikeThis(m => m.UsingDocument(p => p.Id == "products/1").WithOptions(options));
        Equal("Black tea", alike.ToList().Single().Name);
        using var stream = session.Advanced.Stream(Products());
        stream.MoveNext();
        Equal(1, stream.Current.Metadata.GetDouble("@index-score"));

        IRavenQueryable<Product> Products() => session.Query<Product, Products_Search>();
    }

    public static void Facets(IDocumentStore store)
    {
        using var session = store.OpenShop(new Products_Search());
        var found = session.Query<Product, Products_Search>()
            .AggregateBy(f => f.ByField(p => p.Tags).SumOn(p => p.PricePerUnit))
            .AndAggregateBy(f => f.ByRanges(p => p.PricePerUnit < 35, p => p.PricePerUnit >= 35)).Execute();
        Equal(7.5, found["Tags"].Values.Single(value => value.Range == "drink").Sum);
        var ranges = found["PricePerUnit"].Values.Select(value => (value.Range, value.Count));
        Equal([("PricePerUnit < 35.0", 2), ("PricePerUnit >= 35.0", 1)], ranges);
    }

    public static void MapReduce(IDocumentStore store)
    {
        using var session = store.OpenShop(new Orders_ByCompany("Totals"));
        var totals = session.Query<Orders_ByCompany.Result>("Orders/ByCompany");
        Equal("companies/1", totals.Single(r => r.Count == 2).Company);
        Eventually(() => store.OpenSession().Query<object>(collectionName: "Totals").Count() == 2);
    }

    public static void MultiMapSpatialAndJavaScript(IDocumentStore store)
    {
        using var session = store.OpenShop(new Everything_ByName(), new Companies_ByPlace(), new Orders_ByProduct());
        Equal(2, session.Query<Company, Everything_ByName>().Count(each => each.Name.StartsWith("green")));
        var near = session.Query<Company, Companies_ByPlace>().Spatial("Place", place => place.WithinRadius(50, 49, 2));
        Equal("Old Mill", near.Single().Name);
        Equal(2, session.Query<OrderLine, Orders_ByProduct>().Count(line => line.Product == "products/1"));
    }

    public static void WrongDefinitions(IDocumentStore store)
    {
        Throws<IndexInvalidException>(() => new Orders_ByCompany("Orders").Execute(store));
        var broken = new IndexDefinition { Name = "Broken", Maps = ["from p in"] };
        Throws<IndexCompilationException>(() => store.Maintenance.Send(new PutIndexesOperation(broken)));
    }

    public static void Administration(IDocumentStore store)
    {
        var index = new Products_Search();
        using var session = store.OpenShop(index);
        var (maintenance, name) = (store.Maintenance, index.IndexName);
        Equal(false, maintenance.Send(new IndexHasChangedOperation(maintenance.Send(new GetIndexOperation(name)))));
        Equal(3, maintenance.Send(new GetIndexStatisticsOperation(name)).EntriesCount);
        Equal(["drink", "organic"], maintenance.Send(new GetTermsOperation(name, "Tags", null)));
        Equal(0, maintenance.Send(new GetIndexErrorsOperation()).Single().Errors.Length);
        maintenance.Send(new ResetIndexOperation(name));
        Equal(3, session.Query<Product>(name).Fresh().Count());
        maintenance.Send(new DeleteIndexOperation(name));
        Equal([], maintenance.Send(new GetIndexNamesOperation(0, 10)));
    }
}
