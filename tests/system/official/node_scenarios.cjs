// Runs the scenarios that the lines of standard input name, each against a database of its own.
// For each it prints `passed` or the error, and then `end`. With the variable SHARDED, the databases have three shards.
const { randomUUID } = require("node:crypto");
const readline = require("node:readline");

async function perform(raven, url, scenario) {
    const database = `node-${randomUUID()}`;
    const store = new raven.DocumentStore(url, database);
    store.initialize();
    const record = { databaseName: database };
    if (process.env.SHARDED) record.sharding = { shards: { 0: {}, 1: {}, 2: {} } };
    await store.maintenance.server.send(new raven.CreateDatabaseOperation(record));
    try {
        await scenario(store);
    } finally {
        const deletion = new raven.DeleteDatabasesOperation({ databaseNames: [database], hardDelete: true });
        await store.maintenance.server.send(deletion);
        store.dispose();
    }
}

module.exports = async (raven, url, scenarios) => {
    for await (const name of readline.createInterface({ input: process.stdin })) {
        console.log(await perform(raven, url, scenarios[name]).then(() => "passed", (error) => error));
        console.log("end");
    }
};
