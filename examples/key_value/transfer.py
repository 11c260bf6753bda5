"""Concurrent transfers between two balances. Their sum is the same at every instant.

pynori serve --rpc-addr 127.0.0.1:6000 &
python examples/key_value/transfer.py [ADDRESS]
"""

import sys
from concurrent.futures import ThreadPoolExecutor

import pynori.kv
from pynori.errors import PreconditionFailed


def transfer(bank: pynori.kv.Namespace, payer: str, payee: str, amount: int) -> bool:
    """Move an amount, and return whether the payer had enough."""
    while True:
        source, target = bank.get_many([payer, payee])
        if source is None or target is None:
            raise KeyError(payer if source is None else payee)
        if int(source.value) < amount:
            return False
        try:
            with bank.transaction() as transaction:
                transaction.require(payer, version=source.version)
                transaction.require(payee, version=target.version)
                transaction.put(payer, str(int(source.value) - amount))
                transaction.put(payee, str(int(target.value) + amount))
        except PreconditionFailed:
            continue  # another transfer came first
        return True


def main(address: str = "127.0.0.1:6000") -> None:
    with pynori.kv.connect(address) as kv, ThreadPoolExecutor(8) as pool:
        bank = kv.namespace("bank")
        bank.put_many({"ada": "100", "grace": "0"})
        made = sum(pool.map(lambda _: transfer(bank, "ada", "grace", 7), range(20)))
        print(f"{made} of 20 transfers were made:", {entry.key.decode(): int(entry.value) for entry in bank.scan()})


if __name__ == "__main__":
    main(*sys.argv[1:])
