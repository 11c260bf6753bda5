"""The parts that every open database has, in a server and embedded, and the runner of their tasks."""
