// The official .NET client for scenarios. It takes the orders of client.cjs, and answers in the same way.
using System;
using Newtonsoft.Json;
using Raven.Client.Documents;

IDocumentStore store = null;
while (Console.ReadLine() is { } line)
{
    object answer = new { };
    try { Perform(JsonConvert.DeserializeObject<Order>(line)); }
    catch (Exception error) { answer = new { error = error.ToString() }; }
    Console.WriteLine(JsonConvert.SerializeObject(answer));
}

void Perform(Order order)
{
    if (order.Open != null)
    {
        store = new DocumentStore { Urls = order.Open, Database = order.Database }.Initialize();
        return;
    }
    for (var time = 0; time < (order.Times ?? 1); time++)
    {
        using var session = store.OpenSession();
        if (order.Save != null) session.Store(new Chore(order.Title), order.Save);
        else if (session.Load<Chore>(order.Load) == null) throw new Exception($"{order.Load} is not there");
        if (order.Save != null) session.SaveChanges();
    }
}

record Order(string[] Open, string Database, string Save, string Title, string Load, int? Times);
record Chore(string Title);
