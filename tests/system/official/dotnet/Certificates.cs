// Client certificates. The store shows the certificate of a cluster admin.
static class Certificates
{
    public static void ATenantComesAndGoes(IDocumentStore store)
    {
        var server = store.Maintenance.Server;
        var permissions = new Dictionary<string, DatabaseAccess> { [store.Database] = DatabaseAccess.Read };
        var made = server.Send(new CreateClientCertificateOperation("app", permissions, SecurityClearance.ValidUser, "word"));
        var pfx = new MemoryStream();
        new ZipArchive(new MemoryStream(made.RawData)).GetEntry("app.pfx").Open().CopyTo(pfx);
        var certificate = X509CertificateLoader.LoadPkcs12(pfx.ToArray(), "word");
        using var tenant = new DocumentStore { Urls = store.Urls, Database = store.Database, Certificate = certificate };
        tenant.Initialize();
        Equal([store.Database], tenant.Maintenance.Server.Send(new GetDatabaseNamesOperation(0, 10)));
        void Clear() => tenant.Operations.Send(new DeleteByQueryOperation("from Notes")).WaitForCompletion(Patience);
        Throws<AuthorizationException>(Clear);

        permissions[store.Database] = DatabaseAccess.ReadWrite;
        server.Send(new EditClientCertificateOperation(new()
        {
            Thumbprint = certificate.Thumbprint, Name = "app", Permissions = permissions, Clearance = SecurityClearance.ValidUser,
        }));
        Clear();
        var found = server.Send(new GetCertificateOperation(certificate.Thumbprint));
        Equal(permissions, found.Permissions);
        Equal(certificate.NotAfter.ToUniversalTime(), found.NotAfter);

        server.Send(new DeleteCertificateOperation(certificate.Thumbprint));
        Equal(null, server.Send(new GetCertificateMetadataOperation(certificate.Thumbprint)));
        Throws<AuthorizationException>(() => tenant.Maintenance.Send(new GetStatisticsOperation()));
        server.Send(new PutClientCertificateOperation("again", certificate, permissions, SecurityClearance.ValidUser));
        Equal(0, tenant.Maintenance.Send(new GetStatisticsOperation()).CountOfDocuments);
    }
}
