// Runs the scenarios of one class, each against a database of its own: program CLASS URL [URL ...]
// A scenario is a public static method that takes a store. The exit code is 0 when all of them hold.
// With - for CLASS, each line of standard input names a class, and the line `end` follows its results.
global using System;
global using System.Collections.Concurrent;
global using System.Collections.Generic;
global using System.IO;
global using System.IO.Compression;
global using System.Linq;
global using System.Net.Http;
global using System.Reflection;
global using System.Security.Cryptography.X509Certificates;
global using System.Threading;
global using System.Threading.Tasks;
global using Newtonsoft.Json;
global using Raven.Client.Documents;
global using Raven.Client.Documents.BulkInsert;
global using Raven.Client.Documents.Changes;
global using Raven.Client.Documents.Commands;
global using Raven.Client.Documents.Indexes;
global using Raven.Client.Documents.Indexes.Counters;
global using Raven.Client.Documents.Indexes.TimeSeries;
global using Raven.Client.Documents.Indexes.Vector;
global using Raven.Client.Documents.Linq;
global using Raven.Client.Documents.Linq.Indexing;
global using Raven.Client.Documents.Operations;
global using Raven.Client.Documents.Operations.Attachments;
global using Raven.Client.Documents.Operations.Backups;
global using Raven.Client.Documents.Operations.CompareExchange;
global using Raven.Client.Documents.Operations.Identities;
global using Raven.Client.Documents.Operations.Indexes;
global using Raven.Client.Documents.Operations.OngoingTasks;
global using Raven.Client.Documents.Operations.TimeSeries;
global using Raven.Client.Documents.Queries;
global using Raven.Client.Documents.Queries.Facets;
global using Raven.Client.Documents.Queries.MoreLikeThis;
global using Raven.Client.Documents.Queries.TimeSeries;
global using Raven.Client.Documents.Queries.Vector;
global using Raven.Client.Documents.Session;
global using Raven.Client.Documents.Smuggler;
global using Raven.Client.Documents.Subscriptions;
global using Raven.Client.Exceptions;
global using Raven.Client.Exceptions.Database;
global using Raven.Client.Exceptions.Documents.Compilation;
global using Raven.Client.Exceptions.Documents.Indexes;
global using Raven.Client.Exceptions.Documents.Patching;
global using Raven.Client.Exceptions.Documents.Subscriptions;
global using Raven.Client.Exceptions.Security;
global using Raven.Client.Http;
global using Raven.Client.ServerWide;
global using Raven.Client.ServerWide.Operations;
global using Raven.Client.ServerWide.Operations.Configuration;
global using Raven.Client.ServerWide.Operations.OngoingTasks;
global using Raven.Client.ServerWide.Operations.Certificates;
global using static Checks;

static class Program
{
    static int Main(string[] args)
    {
        if (args[0] != "-") return CountFailures(args[0], args[1..]);
        while (Console.ReadLine() is { } name)
        {
            CountFailures(name, args[1..]);
            Console.WriteLine("end");
        }
        return 0;
    }

    static int CountFailures(string name, string[] urls)
    {
        var scenarios = Type.GetType(name, true).GetMethods(BindingFlags.Public | BindingFlags.Static);
        return scenarios.Count(scenario => !Holds(scenario, urls));
    }

    static bool Holds(MethodInfo scenario, string[] urls)
    {
        var file = Environment.GetEnvironmentVariable("CLIENT_CERTIFICATE"); // a PFX, for a secured server
        var certificate = file == null ? null : X509CertificateLoader.LoadPkcs12FromFile(file, null);
        var database = $"dotnet-{Guid.NewGuid():N}";
        using var store = new DocumentStore { Urls = urls, Database = database, Certificate = certificate }.Initialize();
        var record = new DatabaseRecord(store.Database);
        if (IsSharded)
            record.Sharding = new() { Shards = new() { [0] = new(), [1] = new(), [2] = new() } };
        store.Maintenance.Server.Send(new CreateDatabaseOperation(record, urls.Length));
        try
        {
            (scenario.Invoke(null, [store]) as Task)?.Wait();
            Console.WriteLine($"passed {scenario.Name}");
            return true;
        }
        catch (Exception error)
        {
            Console.WriteLine($"FAILED {scenario.Name}: {error.InnerException}");
            return false;
        }
        finally
        {
            store.Maintenance.Server.Send(new DeleteDatabasesOperation(store.Database, hardDelete: true));
        }
    }
}
