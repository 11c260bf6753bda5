// Starts the server twice through RavenDB's embedded package, and prints what the second start finds.
// Arguments: the folder node_modules, the server's directory, the data directory.
const [modules, serverDirectory, dataDirectory] = process.argv.slice(2);
const { EmbeddedServer, ServerOptions } = require(`${modules}/ravendb-embedded`);

async function withSession(work) {
  const server = new EmbeddedServer();
  // The package would kill a server that ignores its command to stop. This wait is longer than that of the test.
  const options = { serverDirectory, dataDirectory, logsPath: `${dataDirectory}/Logs`, gracefulShutdownTimeout: 600_000 };
  await server.startServer(new ServerOptions(options));
  const session = (await server.getDocumentStore("Embedded")).openSession();
  await work(session);
  await session.saveChanges();
  await server.dispose();
}

withSession((session) => session.store({ Name: "Ada" }, "people/1")).then(() =>
  withSession(async (session) => console.log((await session.load("people/1")).Name)),
);
