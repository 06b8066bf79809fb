"""A module for each broker, with a class `Broker`. No other module imports a client library."""
