// Logs with the console logger of ASP.NET Core in its default format, and then dies of an exception with a cause.
Log("info", log => log.LogInformation("order 17 was placed without an error"));
Log("warn", log => log.LogWarning("the stock is low"));
try
{
    Charge(18);
}
catch (InvalidOperationException error)
{
    Log("error", log => log.LogError(error, "the payment failed"));
}
Log("fatal", log => log.LogCritical("the database is gone"));
Log("info", log => log.LogInformation("order 19 was placed"));
Announce("crash");
Charge(20);

static void Announce(string what)
{
    var now = DateTimeOffset.UtcNow.ToUnixTimeMilliseconds();
    File.AppendAllText("events", $"{now} {new FileInfo("log").Length} {what}\n");
}

// The logger writes in another thread, and disposing of its factory waits for that.
static void Log(string level, Action<ILogger> write)
{
    Announce(level);
    using var factory = LoggerFactory.Create(builder => builder.AddConsole());
    write(factory.CreateLogger("Shop.Orders"));
}

static void Charge(int order)
{
    try
    {
        int.Parse("twelve");
    }
    catch (FormatException cause)
    {
        throw new InvalidOperationException($"cannot charge order {order}", cause);
    }
}
