// The documents of the scenarios.
public class Company
{
    public string Id, Name;
    public double Latitude, Longitude;
}

public class Product
{
    public string Id, Name, Supplier;
    public decimal PricePerUnit;
    public int UnitsInStock;
    public List<string> Tags = [];
}

public class Order
{
    public string Id, Company;
    public DateTime OrderedAt;
    public List<OrderLine> Lines = [];
    public Dictionary<string, string> SupplierByProduct = [];
}

public class OrderLine
{
    public string Product;
    public int Quantity;
}

static class Shop
{
    public static void Save(this IDocumentStore store, params object[] documents)
    {
        using var session = store.OpenSession();
        foreach (var document in documents) session.Store(document);
        session.SaveChanges();
    }

    public static T Load<T>(this IDocumentStore store, string id)
    {
        using var session = store.OpenSession();
        return session.Load<T>(id);
    }

    // Stores the documents, builds the indexes and opens a session.
    public static IDocumentSession OpenShop(this IDocumentStore store, params IAbstractIndexCreationTask[] indexes)
    {
        store.Save(
            new Company { Id = "companies/1", Name = "Green Leaf", Latitude = 52.52, Longitude = 13.4 },
            new Company { Id = "companies/2", Name = "Old Mill", Latitude = 48.86, Longitude = 2.35 },
            MakeProduct(1, "Green tea", 4.5m, "drink", "organic"),
            MakeProduct(2, "Black tea", 3, "drink"),
            MakeProduct(3, "Rye bread", 40),
            MakeOrder(1, "companies/1", 1, 2), MakeOrder(2, "companies/1", 1), MakeOrder(3, "companies/2", 3));
        if (indexes.Length > 0) store.ExecuteIndexes(indexes);
        store.WaitForIndexes();
        return store.OpenSession();
    }

    static Product MakeProduct(int number, string name, decimal price, params string[] tags) => new()
    {
        Id = $"products/{number}", Name = name, PricePerUnit = price, UnitsInStock = 10 * number, Tags = [.. tags],
        Supplier = "companies/2",
    };

    static Order MakeOrder(int number, string company, params int[] products) => new()
    {
        Id = $"orders/{number}", Company = company, OrderedAt = new DateTime(2020 + number, 3, 1),
        Lines = [.. products.Select(each => new OrderLine { Product = $"products/{each}", Quantity = number })],
        SupplierByProduct = products.ToDictionary(each => $"products/{each}", _ => "companies/2"),
    };
}
