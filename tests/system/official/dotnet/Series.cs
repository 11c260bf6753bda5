// Time series as LINQ, sessions and streams use them, and typed indexes over what documents carry.
static class Series
{
    static readonly DateTime Start = new(2020, 1, 1, 0, 0, 0, DateTimeKind.Utc);

    // The hours 0 to 47 as values of companies/1, tagged with products 1 and 2 in turn.
    static IDocumentSession Open(IDocumentStore store, params IAbstractIndexCreationTask[] indexes)
    {
        var session = store.OpenShop(indexes);
        using var bulk = store.BulkInsert();
        using var sales = bulk.TimeSeriesFor("companies/1", "Sales");
        for (var hour = 0; hour < 48; hour++)
            sales.Append(Start.AddHours(hour), hour, $"products/{hour % 2 + 1}");
        return session;
    }

    static IRavenQueryable<Company> First(IDocumentSession session) =>
        session.Query<Company>().Where(c => c.Id == "companies/1");

    public static void InASession(IDocumentStore store)
    {
        using var session = Open(store);
        session.TimeSeriesFor("companies/1", "Sales").Delete(Start.AddHours(2), null);
        session.TimeSeriesFor("companies/1", "Sales").Append(Start.AddDays(5), double.PositiveInfinity);
        session.IncrementalTimeSeriesFor("companies/1", "INC:Calls").Increment(Start, 2);
        session.SaveChanges();
        using var next = store.OpenSession();
        next.Load<Company>("companies/1", with => with.IncludeAllTimeSeries(TimeSeriesRangeType.Last, 2));
        Equal([1, double.PositiveInfinity], next.TimeSeriesFor("companies/1", "Sales").Get(Start.AddHours(1)).Select(e => e.Value));
        Equal(1, next.Advanced.NumberOfRequests);
        Equal(2, next.IncrementalTimeSeriesFor("companies/1", "INC:Calls").Get().Single().Value);
    }

    public static void ByLinq(IDocumentStore store)
    {
        using var session = Open(store);
        var name = store.Load<Product>("products/1").Name;
        var days = First(session).Select(c => RavenQuery.TimeSeries(c, "Sales", Start, Start.AddDays(2))
            .LoadByTag<Product>().Where((e, p) => p.Name == name && e.Values[0] > 1)
            .GroupBy(g => g.Days(1)).Select(g => new { Average = g.Average(), Most = g.Max() }).ToList()).Single();
        Equal([12.0, 35], days.Results.Select(day => day.Average[0]));
        var tags = First(session).Select(c => RavenQuery.TimeSeries(c, "Sales").FromLast(t => t.Hours(3))
            .GroupBy(g => g.Months(1).ByTag().WithOptions(new() { Interpolation = InterpolationType.None }))
            .Select(g => new { Middle = g.Percentile(50), Spread = g.StandardDeviation() })
            .Scale(2).Offset(TimeSpan.FromHours(-1)).ToList()).Single();
        Equal([("products/1", 90.0), ("products/2", 92)], tags.Results.Select(tag => ((string)tag.Key, tag.Percentile[0])));
        var names = First(session).Select(c => RavenQuery.TimeSeries(c, "Sales")
            .GroupBy(g => g.Years(1).ByTag<Product>(p => p.Name)).Select(g => g.Count()).ToList()).Single();
        Equal(name, names.Results[0].Key);
        var mixed = First(session).Select(c => new
        {
            Name = c.Name + "!", Last = RavenQuery.TimeSeries(c, "Sales").Where(e => e.Value > 45.5).ToList(),
        }).Single();
        Equal(2, mixed.Last.Count);
    }

    public static void AsStreams(IDocumentStore store)
    {
        using var session = Open(store);
        Equal(24, Count(session.TimeSeriesFor("companies/1", "Sales").Stream(Start.AddDays(1))));
        using var raw = session.Advanced.Stream(session.Query<Company>().Select(c => RavenQuery.TimeSeries(c, "Sales").ToList()));
        var counts = new Dictionary<string, int>();
        while (raw.MoveNext()) counts[raw.Current.Id] = Count(raw.Current.Result.Stream);
        Equal((48, 0), (counts["companies/1"], counts["companies/2"]));

        static int Count<T>(IEnumerator<T> items) => items.MoveNext() ? 1 + Count(items) : 0;
    }

    public class Total
    {
        public string Key { get; set; }
        public double Sum { get; set; }
    }

    class SalesByTag : AbstractTimeSeriesIndexCreationTask<Company, Total>
    {
        public SalesByTag()
        {
            AddMap("Sales", segments => from s in segments from e in s.Entries where e.Timestamp.Day == 1
                                        select new Total { Key = e.Tag, Sum = e.Values[0] });
            Reduce = all => from r in all group r by r.Key into g select new Total { Key = g.Key, Sum = g.Sum(x => x.Sum) };
        }
    }

    class AllCounters : AbstractCountersIndexCreationTask<Company>
    {
        public AllCounters() => AddMapForAll(counters => counters.Select(c => new { Key = c.Name, Sum = c.Value }));
    }

    class Notes : AbstractIndexCreationTask<Company>
    {
        public Notes() => Map = all => from c in all let note = LoadAttachment(c, "note")
                                       select new { Key = note.GetContentAsString(System.Text.Encoding.UTF8), Sum = AttachmentsFor(c).Count() };
    }

    public static void Indexed(IDocumentStore store)
    {
        using var session = Open(store, new SalesByTag(), new AllCounters(), new Notes());
        session.CountersFor("companies/1").Increment("Likes", 3);
        session.Advanced.Attachments.Store("companies/1", "note", new System.IO.MemoryStream("late"u8.ToArray()));
        session.SaveChanges();
        Equal([132.0, 144], session.Query<Total, SalesByTag>().Fresh().OrderBy(t => t.Key).ToList().Select(t => t.Sum));
        Equal(3, session.Query<Total, AllCounters>().Fresh().Single(t => t.Key == "Likes").Sum);
        Equal("companies/1", session.Query<Total, Notes>().Fresh().Where(t => t.Key == "late").OfType<Company>().Single().Id);
    }
}
