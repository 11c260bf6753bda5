// Assertions, and ways to wait for what a server does in the background.
static class Checks
{
    public static readonly TimeSpan Patience = TimeSpan.FromSeconds(60);
    public static readonly bool IsSharded = Environment.GetEnvironmentVariable("SHARDED") != null;

    public static void Equal<T>(
        T expected, T found, [System.Runtime.CompilerServices.CallerArgumentExpression("found")] string code = "")
    {
        var (left, right) = (JsonConvert.SerializeObject(expected), JsonConvert.SerializeObject(found));
        if (left != right) throw new Exception($"{code}: expected {left}, found {right}");
    }

    // The exception must be of exactly this class.
    public static T Throws<T>(Action action) where T : Exception
    {
        try { action(); }
        catch (T error) when (error.GetType() == typeof(T)) { return error; }
        throw new Exception($"expected {typeof(T).Name}");
    }

    public static void Eventually(Func<bool> holds)
    {
        for (var end = DateTime.UtcNow + Patience; !holds(); Thread.Sleep(20))
            if (DateTime.UtcNow > end) throw new TimeoutException("the condition never held");
    }

    public static IRavenQueryable<T> Fresh<T>(this IRavenQueryable<T> query) =>
        query.Customize(options => options.WaitForNonStaleResults(Patience));

    public static void WaitForIndexes(this IDocumentStore store) =>
        Eventually(() => store.Maintenance.Send(new GetStatisticsOperation()).StaleIndexes.Length == 0);
}

// Collects the notifications of one subscription.
class Inbox<T> : IObserver<T>
{
    readonly BlockingCollection<T> received = new();

    public Inbox(IChangesObservable<T> changes)
    {
        changes.Subscribe(this);
        changes.EnsureSubscribedNow().WaitAsync(Patience).Wait();
    }

    public T Next() => received.TryTake(out var next, Patience) ? next : throw new TimeoutException("nothing came");
    public bool HasAny => received.Count > 0;
    public void OnNext(T value) => received.Add(value);
    public void OnError(Exception error) { } // the client connects again by itself
    public void OnCompleted() { }
}
