// Receives HTTP callbacks from rdq, and verifies their signatures as Standard Webhooks describes.
#:sdk Microsoft.NET.Sdk.Web
#:property PublishAot=false
using System.Security.Cryptography;
using System.Text;

const int ToleranceSeconds = 300;
var app = WebApplication.Create(args);
var key = Convert.FromBase64String((app.Configuration["WEBHOOK_SECRET"] ?? "").Replace("whsec_", ""));
if (key.Length < 24) throw new InvalidOperationException("Set WEBHOOK_SECRET to whsec_ and at least 24 bytes in base64.");

bool IsGenuine(IHeaderDictionary headers, byte[] body)
{
    var (now, timestamp) = (DateTimeOffset.UtcNow.ToUnixTimeSeconds(), headers["webhook-timestamp"]);
    if (!uint.TryParse(timestamp, out var sent) || Math.Abs(now - sent) > ToleranceSeconds) return false;
    byte[] signed = [.. Encoding.UTF8.GetBytes($"{headers["webhook-id"]}.{timestamp}."), .. body];
    var expected = Encoding.UTF8.GetBytes($"v1,{Convert.ToBase64String(HMACSHA256.HashData(key, signed))}");
    return headers["webhook-signature"].ToString().Split(' ')
        .Any(signature => CryptographicOperations.FixedTimeEquals(Encoding.UTF8.GetBytes(signature), expected));
}

app.MapPost("/", async (HttpRequest request) =>
{
    using var body = new MemoryStream();
    await request.Body.CopyToAsync(body);
    if (!IsGenuine(request.Headers, body.ToArray())) return Results.Unauthorized();

    // Do the work here, once for each webhook-id: a task may arrive again.
    Console.WriteLine($"received {request.Headers["webhook-id"]}: {body.Length} bytes");
    return Results.NoContent();
});
app.Run($"http://127.0.0.1:{app.Configuration["PORT"] ?? "8080"}");
