"""Several servers, each with a whole rdq: the workers of Citus, or plain PostgreSQL servers."""
