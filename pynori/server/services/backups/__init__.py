"""The backups that a server makes: definitions, allowed places, the scheduler, one run, and what is told of them."""
