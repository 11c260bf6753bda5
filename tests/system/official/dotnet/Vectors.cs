// Vector search in each form that the client sends.
public class Spot
{
    public string Id, Base64;
    public float[] Floats;
    public RavenVector<float> Wrapped;
    public sbyte[] Bytes;
    public byte[] Bits;
}

public class Spots_Near : AbstractIndexCreationTask<Spot>
{
    public Spots_Near()
    {
        Map = spots => from s in spots select new { Near = CreateVector(s.Floats) };
        Vector("Near", options => options.DestinationEmbedding(VectorEmbeddingType.Int8).Dimensions(8));
        SearchEngineType = Raven.Client.Documents.Indexes.SearchEngineType.Corax;
    }
}

static class Vectors
{
    static float[] With(int negatives) => Enumerable.Range(0, 8).Select(n => n < negatives ? -0.5f : 0.5f).ToArray();
    static string Base64(float[] vector) => Convert.ToBase64String(vector.SelectMany(BitConverter.GetBytes).ToArray());

    public static void EachFormFindsTheNearest(IDocumentStore store)
    {
        using var session = store.OpenSession();
        foreach (var negatives in new[] { 6, 1, 0 })
        {
            var vector = With(negatives);
            session.Store(new Spot
            {
                Id = $"spots/{negatives}", Floats = vector, Base64 = Base64(vector), Wrapped = new(vector),
                Bytes = VectorQuantizer.ToInt8(vector), Bits = VectorQuantizer.ToInt1(vector),
            });
        }
        session.SaveChanges();
        new Spots_Near().Execute(store);
        var asked = With(0);
        IRavenQueryable<Spot> Spots() => session.Query<Spot>();
        var queries = new[]
        {
            Spots().VectorSearch(f => f.WithEmbedding(s => s.Floats), v => v.ByEmbedding(asked), 0.8f),
            Spots().VectorSearch(f => f.WithEmbedding(s => s.Floats), v => v.ByEmbedding(asked), null, 2, true),
            session.Query<Spot, Spots_Near>().VectorSearch(f => f.WithField("Near"), v => v.ForDocument("spots/0"), 0.8f),
            Spots().VectorSearch(f => f.WithEmbedding(s => s.Wrapped), v => v.ByEmbedding(new RavenVector<float>(asked)), 0.8f),
            Spots().VectorSearch(f => f.WithBase64(s => s.Base64), v => v.ByBase64(Base64(asked)), 0.8f),
            Spots().VectorSearch(f => f.WithEmbedding(s => s.Floats).TargetQuantization(VectorEmbeddingType.Binary),
                v => v.ByEmbedding(asked), 0.8f),
            Spots().VectorSearch(f => f.WithEmbedding(s => s.Bytes, VectorEmbeddingType.Int8),
                v => v.ByEmbedding(VectorQuantizer.ToInt8(asked)), 0.8f),
            Spots().VectorSearch(f => f.WithEmbedding(s => s.Bits, VectorEmbeddingType.Binary),
                v => v.ByEmbedding(VectorQuantizer.ToInt1(asked)), 0.8f),
            session.Query<Spot, Spots_Near>().VectorSearch(f => f.WithField("Near"), v => v.ByEmbedding(asked), 0.8f),
        };
        foreach (var query in queries)
            Equal(["spots/0", "spots/1"], query.Fresh().ToList().Select(s => s.Id).ToArray(), query.ToString());
        Equal(8, store.Maintenance.Send(new GetIndexOperation("Spots/Near")).Fields["Near"].Vector.Dimensions);
        Equal(6, store.Maintenance.Server.Send(new GetDatabaseRecordOperation(store.Database)).AutoIndexes.Values
            .SelectMany(index => index.MapFields.Values).Select(field => field.Vector)
            .Select(vector => (vector.SourceFieldName, vector.DestinationEmbeddingType)).Distinct().Count());
    }
}
