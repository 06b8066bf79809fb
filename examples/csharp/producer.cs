// Stores an order and submits its task in one transaction: either both exist, or neither does.
#:property PublishAot=false
using System.Text.Json;

var order = int.Parse(args[0]);
await using var db = await Database.Source.OpenConnectionAsync();
await using var transaction = await db.BeginTransactionAsync();
var payload = JsonSerializer.Serialize(new { order });
var taskId = await db.Command("select rdq.submit('shop', 'charge', $1::json)", payload).ExecuteScalarAsync();
await db.Command("insert into orders (id) values ($1)", order).ExecuteNonQueryAsync();
await transaction.CommitAsync();
Console.WriteLine($"submitted {taskId}");
