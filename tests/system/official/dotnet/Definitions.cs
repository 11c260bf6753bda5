// Index definitions as the compiler and the client write them.
public class Voyage
{
    public class Leg
    {
        public string Id, Port;
        public int Miles;
        public double Latitude, Longitude;
        public List<Leg> Detours;
    }

    public string Id, Skipper, Email, Berth, Follows;
    public int Flags;
    public int? Crew;
    public DateTime Begin, End;
    public DateTime? Paid;
    public DateTimeOffset Booked;
    public DateOnly Inspected;
    public TimeOnly Tide;
    public TimeSpan Rest;
    public List<Leg> Legs = [];
    public Dictionary<string, decimal> Costs = [];
    public Dictionary<string, string> Notes = [];
}

public class Voyages_Computed : AbstractIndexCreationTask<Voyage, Voyages_Computed.Result>
{
    public class Result
    {
        public string Domain, Month, Code, Backwards;
        public string[] Ports, Nothing, Skippers;
        public int Number, Hands, LocalHour, Week;
        public bool IsDanish, IsInsured, HasFuel;
        public double RestSeconds;
        public DayOfWeek Day;
        public DateTime Settled, Due;
        public DateOnly NextInspection;
        public TimeOnly Ebb;
        public TimeSpan Time;
    }

    public Voyages_Computed()
    {
        Map = voyages => from v in voyages
                         select new
                         {
                             Domain = v.Email.Split('@', StringSplitOptions.None)[1],
                             Month = v.Begin.ToString("yyyy-MM", System.Globalization.CultureInfo.InvariantCulture),
                             Code = $"{v.Berth.PadLeft(4, '0')}/{v.Flags:D2}",
                             Backwards = v.Skipper.Reverse(),
                             Ports = v.Legs.SelectMany(leg => Recurse(leg, each => each.Detours)).Select(leg => leg.Port),
                             Nothing = new string[0],
                             Skippers = new List<string> { v.Skipper },
                             Number = v.Berth.ParseInt(-1),
                             Hands = v.Crew.GetValueOrDefault(),
                             LocalHour = v.Booked.Hour,
                             Week = System.Globalization.ISOWeek.GetWeekOfYear(v.Begin),
                             IsDanish = v.Email.EndsWith(".DK", StringComparison.OrdinalIgnoreCase),
                             IsInsured = (v.Flags & 4) == 4,
                             HasFuel = v.Costs.ContainsKey("fuel"),
                             RestSeconds = v.Rest.TotalSeconds,
                             Day = v.Begin.DayOfWeek,
                             Settled = v.Paid ?? DateTime.MinValue,
                             Due = v.End + v.Rest,
                             NextInspection = v.Inspected.AddYears(1),
                             Ebb = v.Tide.AddHours(6),
                             Time = v.End - v.Begin,
                         };
        StoreAllFields(FieldStorage.Yes);
    }
}

public class Voyages_Search : AbstractIndexCreationTask<Voyage>
{
    public Voyages_Search()
    {
        Map = voyages => from v in voyages
                         select new
                         {
                             _ = v.Notes.Select(note => CreateField(note.Key, note.Value, true, true)),
                             __ = CreateField("Stops", v.Legs.Select(leg => leg.Port),
                                              new CreateFieldOptions { Storage = FieldStorage.Yes }),
                             Any = AsJson(v.Legs[0]).Select(property => property.Value).Take(3),
                             Line = Recurse(v, each => LoadDocument<Voyage>(each.Follows)).Select(each => each.Skipper),
                             Places = v.Legs.Select(leg => CreateSpatialField(leg.Latitude, leg.Longitude)),
                             LegIds = v.Legs.Select(leg => leg.Id),
                         };
    }
}

public class PortMiles
{
    public string Port;
    public int Miles;
}

public class Voyages_MilesByPort : AbstractIndexCreationTask<Voyage, PortMiles>
{
    public Voyages_MilesByPort()
    {
        Map = voyages => from v in voyages
                         from leg in v.Legs
                         group leg by leg.Port into g
                         select new { Port = g.Key, Miles = g.Sum(leg => leg.Miles) } into total
                         where total.Miles > 10
                         select total;
        StoreAllFields(FieldStorage.Yes);
    }
}

public class Legs_Longest : AbstractIndexCreationTask<Voyage, PortMiles>
{
    public Legs_Longest()
    {
        Map = voyages => voyages.SelectMany(v => v.Legs.Select(leg => new PortMiles { Port = leg.Port, Miles = leg.Miles }));
        Reduce = results => from r in results
                            group r by r.Port into g
                            from r in g.OrderByDescending(r => r.Miles).Take(2)
                            select new PortMiles { Port = g.Key, Miles = r.Miles };
    }
}

public class Costs_ByYear : AbstractIndexCreationTask<Voyage, Costs_ByYear.Result>
{
    public class Result
    {
        public int Year;
        public Dictionary<string, decimal> Costs;
        public TimeSpan Longest;
        public DateTimeOffset First;
    }

    public Costs_ByYear()
    {
        Map = voyages => from v in voyages
                         select new { v.Begin.Year, v.Costs, Longest = v.End - v.Begin, First = v.Booked };
        Reduce = results => from r in results
                            group r by r.Year into g
                            select new
                            {
                                Year = g.Key,
                                Costs = g.SelectMany(r => r.Costs).GroupBy(cost => cost.Key)
                                         .ToDictionary(same => same.Key, same => same.Sum(cost => cost.Value)),
                                Longest = g.Max(r => r.Longest),
                                First = g.Min(r => r.First),
                            };
        Index(r => r.Costs, FieldIndexing.No);
        Store(r => r.Costs, FieldStorage.Yes);
    }
}

static class Definitions
{
    static readonly DateTime May = new(2024, 5, 1, 5, 0, 0, DateTimeKind.Utc);
    static readonly DateTimeOffset Booked = new(2024, 3, 2, 1, 0, 0, TimeSpan.FromHours(2));

    static IDocumentSession Indexed(IDocumentStore store, IAbstractIndexCreationTask index)
    {
        using var session = store.OpenSession();
        session.Store(new Voyage
        {
            Id = "voyages/1", Skipper = "Ida", Email = "ida@sail.dk", Berth = "17", Flags = 5, Begin = May,
            End = May.AddHours(26), Booked = Booked, Inspected = new(2024, 2, 29), Tide = new(20, 30),
            Rest = TimeSpan.FromMinutes(90), Costs = { ["fuel"] = 0.1m, ["food"] = 40 },
            Notes = { ["Weather"] = "Strong west wind" },
            Legs =
            [
                new() { Id = "a", Port = "Kiel", Miles = 40, Latitude = 54.3, Longitude = 10.1, Detours = [new() { Port = "Laboe" }] },
                new() { Id = "b", Port = "Oslo", Miles = 9, Latitude = 59.9, Longitude = 10.7 },
                new() { Id = "c", Port = "Kiel", Miles = 41, Latitude = 54.3, Longitude = 10.1 },
            ],
        });
        session.Store(new Voyage
        {
            Id = "voyages/2", Skipper = "Ole", Email = "ole@sail.no", Berth = "B", Follows = "voyages/1", Crew = 3,
            Begin = May.AddDays(3), End = May.AddDays(3).AddHours(23), Costs = { ["fuel"] = 0.2m },
            Booked = Booked.AddHours(1).ToOffset(TimeSpan.FromHours(-5)), Notes = { ["Weather"] = "Calm" },
            Legs = [new() { Id = "d", Port = "Kiel", Miles = 50, Latitude = 54.3, Longitude = 10.1 }],
        });
        session.SaveChanges();
        index.Execute(store);
        store.WaitForIndexes();
        return store.OpenSession();
    }

    static string Listed(IEnumerable<PortMiles> all) => string.Join(", ", all.Select(x => $"{x.Port} {x.Miles}").Order());

    public static void ComputedFields(IDocumentStore store)
    {
        using var session = Indexed(store, new Voyages_Computed());
        IQueryable<Voyages_Computed.Result> Query() => session.Query<Voyages_Computed.Result, Voyages_Computed>();
        var expected = new Voyages_Computed.Result
        {
            Domain = "sail.dk", Month = "2024-05", Code = "0017/05", Backwards = "adI",
            Ports = ["Kiel", "Laboe", "Oslo", "Kiel"], Nothing = [], Skippers = ["Ida"], Number = 17, LocalHour = 1,
            Week = 18, IsDanish = true, IsInsured = true, HasFuel = true, RestSeconds = 5400, Day = DayOfWeek.Wednesday,
            Due = May.AddHours(27.5), NextInspection = new(2025, 2, 28), Ebb = new(2, 30), Time = TimeSpan.FromHours(26),
        };
        Equal(expected, Query().Where(r => r.Day == DayOfWeek.Wednesday).ProjectInto<Voyages_Computed.Result>().Single());
        Equal(17, Query().Where(r => r.Time > TimeSpan.FromDays(1)).Select(r => r.Number).Single());
        Equal(17, Query().Where(r => r.Ebb == new TimeOnly(2, 30)).Select(r => r.Number).Single());
        Equal([-1, 17], Query().OrderBy(r => r.Time).Select(r => r.Number).ToArray());
    }

    public static void CreatedFieldsAndPlaces(IDocumentStore store)
    {
        using var session = Indexed(store, new Voyages_Search());
        IDocumentQuery<Voyage> Query() => session.Advanced.DocumentQuery<Voyage, Voyages_Search>();
        Equal("Strong west wind", Query().Search("Weather", "wind").SelectFields<string>("Weather").Single());
        Equal("Ida", Query().WhereEquals("Stops", "oslo").Single().Skipper);
        Equal("Ole", Query().WhereEquals("Any", "d").Single().Skipper);
        Equal("Ole", Query().WhereEquals("LegIds", "d").Single().Skipper);
        Equal(2, Query().WhereEquals("Line", "Ida").Count());
        Equal("Ida", Query().WithinRadiusOf("Places", 10, 59.9, 10.7).Single().Skipper);
        Equal(2, Query().WithinRadiusOf("Places", 10, 54.3, 10.1).Count());
    }

    public static void GroupsWithinADocument(IDocumentStore store)
    {
        using var session = Indexed(store, new Voyages_MilesByPort());
        Equal("Kiel 50, Kiel 81", Listed(session.Query<PortMiles, Voyages_MilesByPort>().ProjectInto<PortMiles>()));
    }

    public static void SeveralResultsOfAGroup(IDocumentStore store)
    {
        using var session = Indexed(store, new Legs_Longest());
        Equal("Kiel 41, Kiel 50, Oslo 9", Listed(session.Query<PortMiles, Legs_Longest>()));
        session.Delete("voyages/1");
        session.SaveChanges();
        Equal("Kiel 50", Listed(session.Query<PortMiles, Legs_Longest>().Fresh()));
    }

    public static void ReducedDictionariesAndTimes(IDocumentStore store)
    {
        using var session = Indexed(store, new Costs_ByYear());
        var year = session.Query<Costs_ByYear.Result, Costs_ByYear>().Single();
        Equal((0.3m, 40m), (year.Costs["fuel"], year.Costs["food"]));
        Equal((TimeSpan.FromHours(26), Booked), (year.Longest, year.First));
    }
}
