// What only a sharded database does. An id that ends with `$` and another id is in the shard of that id.
// SHARDED=1 node node_shards.cjs NODE_MODULES URL; each line of standard input names a scenario.
const assert = require("node:assert/strict");
const path = require("node:path");
const [modules, url] = process.argv.slice(2);
const raven = require(path.join(modules, "ravendb"));

class Invoice {
    total = 1;
}

const scenarios = {
    async context(store) {
        const session = store.openSession();
        const tenants = Array.from({ length: 20 }, (_, number) => `tenants/${number}`);
        for (const tenant of tenants) await session.store(new Invoice(), `invoices/1$${tenant}`);
        await session.saveChanges();
        const query = (select) => session.query(Invoice).waitForNonStaleResults(60_000).shardContext(select);

        const shards = [];
        for (const tenant of tenants) {
            if (shards.flat().includes(tenant)) continue;
            const invoices = await query((context) => context.byDocumentId(tenant)).whereEquals("total", 1).all();
            shards.push(invoices.map((invoice) => invoice.id.split("$")[1]));
        }
        assert.equal(shards.length, 3);
        assert.deepEqual(shards.flat().sort(), tenants.sort());
        const inTwo = query((context) => context.byDocumentIds([shards[0][0], shards[2][0]]));
        assert.equal(await inTwo.count(), shards[0].length + shards[2].length);
    },
};

require("./node_scenarios.cjs")(raven, url, scenarios);
