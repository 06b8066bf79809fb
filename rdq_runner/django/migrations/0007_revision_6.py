from django.db import migrations

from rdq_runner.django.migrations import InstallSchema


class Migration(migrations.Migration):
    dependencies = (("rdq", "0006_revision_5"),)
    operations = (InstallSchema(6),)
