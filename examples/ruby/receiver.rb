# Receives HTTP callbacks from rdq, and verifies their signatures as Standard Webhooks describes.
require "openssl"
require "webrick"

TOLERANCE_SECONDS = 300
KEY = ENV.fetch("WEBHOOK_SECRET", "").delete_prefix("whsec_").unpack1("m0")
abort "Set WEBHOOK_SECRET to whsec_ and at least 24 bytes in base64." if KEY.bytesize < 24

def genuine?(headers, body)
  id, timestamp, signatures = %w[id timestamp signature].map { |name| headers["webhook-#{name}"].to_s }
  return false unless timestamp.match?(/\A\d+\z/) # or it could swallow the beginning of the body
  return false if (Time.now.to_i - timestamp.to_i).abs > TOLERANCE_SECONDS

  expected = "v1,#{OpenSSL::HMAC.base64digest("SHA256", KEY, "#{id}.#{timestamp}.".b + body.b)}"
  signatures.split.any? { |signature| OpenSSL.secure_compare(signature, expected) }
end

$stdout.sync = true
server = WEBrick::HTTPServer.new(BindAddress: "127.0.0.1", Port: ENV.fetch("PORT", 8080), AccessLog: [])
server.mount_proc("/") do |request, response|
  body = request.body.to_s
  next response.status = 401 unless genuine?(request, body)

  # Do the work here, once for each webhook-id: a task may arrive again.
  puts "received #{request["webhook-id"]}: #{body.bytesize} bytes"
  response.status = 204
end
%w[TERM INT].each { |signal| trap(signal) { server.shutdown } }
server.start
