using Npgsql;

/// <summary>The database that the PG variables name. In your application, use your own data source.</summary>
static class Database
{
    // Npgsql reads PGUSER and PGPASSWORD by itself.
    public static readonly NpgsqlDataSource Source = NpgsqlDataSource.Create(new NpgsqlConnectionStringBuilder
    {
        Host = Setting("PGHOST", "localhost"),
        Port = int.Parse(Setting("PGPORT", "5432")),
        Database = Setting("PGDATABASE", Environment.UserName),
        SslMode = Enum.Parse<SslMode>(Setting("PGSSLMODE", "prefer").Replace("-", ""), ignoreCase: true),
        Pooling = false,
    });

    static string Setting(string name, string otherwise) => Environment.GetEnvironmentVariable(name) ?? otherwise;

    /// <summary>Makes a command with values for $1, $2 and so on.</summary>
    public static NpgsqlCommand Command(this NpgsqlConnection db, string sql, params object[] values)
    {
        var command = new NpgsqlCommand(sql, db);
        foreach (var value in values) command.Parameters.AddWithValue(value);
        return command;
    }
}
