from django.db import migrations

from rdq_runner.django.migrations import InstallSchema


class Migration(migrations.Migration):
    dependencies = (("rdq", "0022_revision_21"),)
    operations = (InstallSchema(22),)
