# Sidekiq producer and worker. ../doc.go describes the interface.
require "sidekiq"
require "sidekiq/cli" if ARGV[0] == "work"

Redis.silence_deprecations = true
sentinels = ENV.fetch("SENTINEL_PORTS").split.map { |port| {host: "127.0.0.1", port: Integer(port)} }
Sidekiq.redis =
  if sentinels.empty?
    {url: "redis://127.0.0.1:#{ENV.fetch("SERVER_PORT")}"}
  else
    {url: "redis://#{ENV.fetch("PRIMARY_NAME")}", sentinels: sentinels, role: :master}
  end

class Record
  include Sidekiq::Worker

  def perform(id)
    sleep 0.05 while File.exist?("hold")
    sleep 0.05
    File.write("ran", "#{id}\n", mode: "a")
  end
end

$stdout.sync = true
if ARGV[0] == "work"
  $LOADED_FEATURES << __FILE__ # Sidekiq requires the application, which is already running.
  Sidekiq::CLI.instance.parse(["-r", __FILE__, "-q", ARGV[1], "-c", "5", "-e", "production"])
  Sidekiq::CLI.instance.run
else
  $stdin.each_line do |line|
    queue, id = line.split
    Record.set(queue: queue).perform_async(id)
    puts "ok"
  rescue => error
    puts error.full_message(highlight: false).lines.first
  end
end
