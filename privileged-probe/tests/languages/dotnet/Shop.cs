using System.Runtime.CompilerServices;

namespace Shop;

record Line(string Name, int Cents);

// An ASP.NET application that keeps itself busy with requests.
static class Server {
    [MethodImpl(MethodImplOptions.NoInlining)]
    static List<Line> Cart(int size) =>
        Enumerable.Range(0, size).Select(n => new Line($"item {n}", n * 7919 % 1000)).OrderBy(l => l.Cents).ToList();

    public static async Task Run() {
        var builder = WebApplication.CreateBuilder();
        builder.Logging.ClearProviders();
        var app = builder.Build();
        app.Urls.Add("http://127.0.0.1:0");
        app.MapGet("/cart/{size}", (int size) => Cart(size));
        await app.StartAsync();

        using var client = new HttpClient(new SocketsHttpHandler { UseProxy = false });
        for (;;) await client.GetFromJsonAsync<List<Line>>($"{app.Urls.First()}/cart/200");
    }
}
