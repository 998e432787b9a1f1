import com.rabbitmq.client.ConnectionFactory;
import com.rabbitmq.client.impl.DefaultCredentialsRefreshService;
import com.rabbitmq.client.impl.OAuth2ClientCredentialsGrantCredentialsProvider;

/** Holds a message on one connection for several lifetimes of a token. Arguments: port, token endpoint, scopes. */
public class TokenRenewal {
    public static void main(String[] arguments) throws Exception {
        var tokens = new OAuth2ClientCredentialsGrantCredentialsProvider
            .OAuth2ClientCredentialsGrantCredentialsProviderBuilder()
            .tokenEndpointUri(arguments[1]).clientId("short").clientSecret("secret")
            .grantType("client_credentials").parameter("scope", arguments[2])
            .tls().dev().builder().build();
        var renewals = new DefaultCredentialsRefreshService.DefaultCredentialsRefreshServiceBuilder()
            .refreshDelayStrategy(DefaultCredentialsRefreshService.ratioRefreshDelayStrategy(0.4)).build();
        var factory = new ConnectionFactory();
        factory.setHost("127.0.0.1");
        factory.setPort(Integer.parseInt(arguments[0]));
        factory.setAutomaticRecoveryEnabled(false);
        factory.setCredentialsProvider(tokens);
        factory.setCredentialsRefreshService(renewals);
        try (var connection = factory.newConnection(); var channel = connection.createChannel()) {
            channel.confirmSelect();
            channel.queueDeclare("renewed", true, false, false, null);
            channel.basicPublish("", "renewed", null, new byte[1]);
            channel.waitForConfirmsOrDie();
            var held = channel.basicGet("renewed", false);
            for (int second = 0; second < 30; second++) {
                channel.basicPublish("", "renewed", null, new byte[1]);
                channel.waitForConfirmsOrDie();
                Thread.sleep(1000);
            }
            channel.basicAck(held.getEnvelope().getDeliveryTag(), false);
            System.out.println("ready " + channel.messageCount("renewed"));
        } finally {
            renewals.close();
        }
    }
}
