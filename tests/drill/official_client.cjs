// RavenDB's Node.js client for official_clients.py: `node official_client.cjs MODULES DATABASE URL...`.
// Each line of its input is an order [name, argument], to which it writes a line {result} or {error}.
'use strict';
const path = require('path');
const readline = require('readline');

const [modules, database, ...urls] = process.argv.slice(2);
const { DocumentStore } = require(path.join(modules, 'ravendb'));
const store = new DocumentStore(urls, database);
store.conventions.useOptimisticConcurrency = true;
store.initialize();

let session = null; // of the last load
let loaded = {};

const orders = {
  async load(ids) {
    session = store.openSession();
    loaded = await session.load(ids);
    return loaded;
  },
  async save(accounts) {
    for (const [id, account] of Object.entries(accounts)) {
      if (account) Object.assign(loaded[id], { Balance: account.Balance, Log: account.Log });
    }
    await session.saveChanges();
    return null;
  },
  query: (text) => store.openSession().advanced.rawQuery(text).waitForNonStaleResults().all(),
  count: (collection) => store.openSession().query({ collection }).count(),
};

async function main() {
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const [name, argument] = JSON.parse(line);
    const response = await orders[name](argument).then(
      (result) => ({ result }),
      (error) => ({ error: String(error) }),
    );
    process.stdout.write(JSON.stringify(response) + '\n');
  }
}

// Timers of the store would keep the process.
main().then(() => process.exit(0));
