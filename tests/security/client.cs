// The official .NET client over https. Arguments: URL DATABASE PFX AUTHORITY
using System;
using System.Linq;
using System.Security.Cryptography.X509Certificates;
using System.Threading.Tasks;
using Raven.Client.Documents;
using Raven.Client.Documents.Changes;
using Raven.Client.Http;

RequestExecutor.RemoteCertificateValidationCallback += (_, certificate, chain, _) =>
{
    chain.ChainPolicy.TrustMode = X509ChainTrustMode.CustomRootTrust;
    chain.ChainPolicy.RevocationMode = X509RevocationMode.NoCheck;
    chain.ChainPolicy.CustomTrustStore.ImportFromPemFile(args[3]);
    return chain.Build((X509Certificate2)certificate);
};
using var store = new DocumentStore
{
    Urls = [args[0]], Database = args[1], Certificate = X509CertificateLoader.LoadPkcs12FromFile(args[2], null),
    Conventions = { DisableTopologyCache = true },
}.Initialize();
var heard = new Heard();
var watched = (await store.Changes().EnsureConnectedNow()).ForDocument("users/0");
watched.Subscribe(heard);
await watched.EnsureSubscribedNow();
using (var bulk = store.BulkInsert())
    for (var number = 0; number < 500; number++) bulk.Store(new User(), $"users/{number}");
using var session = store.OpenSession();
Console.WriteLine($"{await heard.Task} {session.Query<User>().Count()}");

class User;

class Heard : TaskCompletionSource<string>, IObserver<DocumentChange>
{
    public Heard() : base(TaskCreationOptions.RunContinuationsAsynchronously) { }
    public void OnNext(DocumentChange change) => TrySetResult(change.Id);
    public void OnError(Exception error) => TrySetException(error);
    public void OnCompleted() { }
}
